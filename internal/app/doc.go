// Package app groups the parts of App: what a program has registered, its checks, and the work that needs the whole
// program.
//
// These packages lie above the public packages and may import any of them, except the root package. App passes them
// values.
//
//   - wiring: what a program has registered, and the mistakes that need no database.
//   - preflight: the table of checks and the checks; logging and storing findings, and the hourly review.
//   - speedups: explains the speed-ups that a program's settings turn off.
//   - rehearsal: running new code against the stored history, and its report.
//   - edits: on a development database, what a program has changed since its last start, rebuilding what it derives
//     from events, and retiring what is gone.
//   - importing: encoding the typed events of App.Import, and grouping them into small commits.
//   - idle: the waiting of WaitIdle.
//   - carrier: the leases, attempts and cancellation of stored moves.
//   - inboxguard: keeps a shard's inboxes from storing data of tenants that are elsewhere or deleted.
//   - instrument: the hooks that telemetry, the console and the test kits attach. It lies below the workers, and has a
//     rule of its own.
//   - endings: judging and counting how commands end.
package app
