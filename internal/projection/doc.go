// Package readmodel groups the parts of projections that other packages need too, such as erasure, windows and the CLI.
//
// Of the public packages they import only eventstore, and they never import dispatch, ops or app.
//
//   - versions: projection builds and the switch between versions.
//   - handlertx: a projection handler's transaction: queued statements, and tables per version.
//   - mirror: the marks of changed rows, and the sender that takes them to a mirror's target.
//   - viewcheck: verifying, repairing and auditing views; rebuilding the rows of a stream or tenant.
//   - eventtable: the projection behind App.EventTable, which has events as jsonb.
package readmodel
