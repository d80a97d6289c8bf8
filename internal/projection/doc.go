// Package projection groups the parts of projections, which erasure, windows and the CLI need too.
//
// Except for the engine, of the public packages they import only eventstore, and they never import ops or app.
//
//   - projector: the way to the engine, which shares private state with views and so lies in the public package.
//   - mapping: the table of a row type.
//   - wire: Go values in PostgreSQL's formats.
//   - watch: reading the rows of watchers.
//   - standby: token waits and reads on standbys.
//   - extension: how package window uses the engine.
//   - versions: projection builds and the switch between versions.
//   - handlertx: a projection handler's transaction: queued statements, and tables per version.
//   - mirror: the marks of changed rows, and the sender that takes them to a mirror's target.
//   - viewcheck: verifying, repairing and auditing views; rebuilding the rows of a stream or tenant.
//   - eventtable: the projection behind App.EventTable, which has events as jsonb.
package projection
