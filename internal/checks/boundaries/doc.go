// Package boundaries tests consistency boundaries and unique keys on both stores: with chosen schedules, with seeded
// schedules against a model, and under concurrent load.
package boundaries
