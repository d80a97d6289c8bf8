// Package ops groups what operators read and do through the CLI, the console and App.
//
// These packages lie above the public packages and may import them, but never package app. Of the public packages,
// only the root package and the tools on top of it depend on them.
//
//   - overview: ranked problems, for the CLI, the console and the metrics.
//   - browse: read-only queries of streams, traces and the names that operators type.
//   - findingstore: the table of findings.
//   - history: the directory of App.ExportHistory: its files, manifest and lock.
//   - scheduleadmin: running, pausing and removing scheduled jobs; it shares the tables of saga/schedule.
//   - transfer: export and import of events as JSON Lines.
//   - mover: copying a tenant to another store, for moves and adoptions.
//   - reset: dropping a store, and finding what else depends on it.
//   - erasing: making the API of erasures.
//   - letteradmin: opening, counting and pruning dead letters.
//   - sagatools: what the tools read of sagas beyond package admin.
package ops
