// Package postgres is Daybook's event store for PostgreSQL 15 or later. It holds the log, the outbox, idempotency keys
// and snapshots in one schema.
//
// An App installs, opens, runs and closes the store. Tune it with the Store field of daybook.Config, and call App.Open
// for methods such as [Store.HeadToken] and [Store.Status]. Error handling is omitted here.
//
//	app := daybook.New(pool, daybook.Config{Store: postgres.Config{KeepKeys: 48 * time.Hour}})
//	err := app.Migrate(ctx)
//	store, err := app.Open(ctx)
//	status, err := store.Status(ctx)
//
// # Guarantees
//
//   - An append is atomic across streams, and durable when it returns without an error.
//   - Two appends cannot both succeed at one version. Streams that are only checked are locked too, which prevents
//     write skew. An append that waits for a stream does not delay readers.
//   - Log readers stop at the safe head ([Status.SafeHead]), so they never skip an event that commits late. This holds
//     with long, rolled-back and prepared transactions, and with plain SQL inserts.
//   - The database rejects any update or deletion of an event.
//   - A command with an idempotency key takes effect once across all processes, for as long as [Config.KeepKeys].
//   - Missing history is an [*eventstore.HistoryError], never an empty result. Reads detect a detached or dropped table
//     partition, and stream reads also detect any missing version.
//
// # Operate it
//
// Connect to the primary, even for reads ([ErrStandby]). Behind a connection pooler, set [Config.TransactionPooler] or
// [Config.SessionPooler]. [GrantsScript] lets the application run without DDL rights.
//
// The events and outbox tables are partitioned by position, and the API calls these table partitions ranges. They are
// added automatically; see [ErrNoRange]. An App refuses a restored or copied database until you run `daybook epoch`.
//
// [Store.Health] and [Store.Status] report the current state, and [Store.Check] verifies the stored data. [Store.Import]
// loads history from another store. Package eventstore defines the types and the common errors, and package postgrestest
// provides databases for tests.
package postgres
