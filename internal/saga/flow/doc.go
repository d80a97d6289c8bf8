// Package flow defines the types that the saga packages share: instances, their inputs and effects, and the [Machine]
// interface that turns an input into effects. Package saga compiles definitions into machines, and its runtime stores
// the results.
//
// The package does not use the database. Progress, state names and command IDs are stored, so their encoding must not
// change.
package flow
