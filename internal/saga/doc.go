// Package saga groups what runs sagas and scheduled jobs.
//
// Except for the engines, of the public packages they import only eventstore, and they never import ops or app.
//
//   - sagamanager: the engine of package saga, which installs and runs its definitions.
//   - scheduler: the engine of package schedule.
//   - runtime: processing the events, replies, timers and operator actions of one saga.
//   - store: the SQL of sagas.
//   - flow: the inputs, effects and stored progress of sagas. It never reaches pgx.
package saga
