// Package admin inspects and manages saga instances. It needs only the database, not the definitions.
//
// [Explain] reports the state of one instance. [List] and [Counts] cover many. An [Operator] retries, answers, cancels,
// pauses and resumes instances by storing a [Plan], which a running saga.Manager executes.
package admin
