// Package daybook is an event sourcing and CQRS framework for Go on PostgreSQL 15 or newer. This package is an overview;
// the code is in the packages below.
//
//	command ──► aggregate ──► event store ──► projection ──► read model
//	                              ├─────────► saga ──► further commands
//	                              └─────────► outbox ──► relay ──► broker
//
// # Define an aggregate
//
// An aggregate is a state, a function that applies an event to it, and decisions that return new events. A catalog gives
// each event type its stored name. Domain code compiles without a database driver.
//
//	var Events = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
//	var AccountType = aggregate.Define("account", Account.Evolve, Events)
//
// # Handle a command
//
// A repository loads the state, calls the decision and appends its events. It retries after a concurrent write. Error
// handling is omitted here; examples/quickstart is the complete program.
//
//	err := postgres.Migrate(ctx, pool, postgres.MigrateConfig{})
//	store, err := postgres.New(ctx, pool, postgres.Config{})
//	go store.Run(ctx)
//
//	accounts := aggregate.NewRepository(store, AccountType)
//	result, err := accounts.Handle(ctx, "ada", Deposit{Cents: 100}.Decide)
//
// # Read your write
//
// A projection.View folds events into a table. It is eventually consistent, and a read can wait for a command's token.
//
//	err := projection.Install(ctx, pool, Balances)
//	runner, err := projection.NewRunner(pool, store.Log(), projection.Config{}, Balances)
//	go runner.Run(ctx)
//
//	row, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(result.Token))
//
// # Packages
//
//   - [github.com/daybook-go/daybook/eventstore]: events, streams, catalogs and tokens.
//   - [github.com/daybook-go/daybook/eventstore/postgres]: the event store.
//   - [github.com/daybook-go/daybook/eventstore/memory]: an in-memory store for tests.
//   - [github.com/daybook-go/daybook/aggregate]: repositories, transactions and idempotency keys.
//   - [github.com/daybook-go/daybook/aggregate/bus]: command routing and middleware.
//   - [github.com/daybook-go/daybook/aggregate/admission]: load shedding.
//   - [github.com/daybook-go/daybook/aggregate/commandhttp]: commands over HTTP.
//   - [github.com/daybook-go/daybook/snapshot]: snapshots of long streams.
//   - [github.com/daybook-go/daybook/projection]: read models.
//   - [github.com/daybook-go/daybook/outbox]: publishing to brokers, and subscriptions.
//   - [github.com/daybook-go/daybook/outbox/inbox]: idempotent consumers in other services.
//   - [github.com/daybook-go/daybook/outbox/commands]: asynchronous commands.
//   - [github.com/daybook-go/daybook/outbox/deadletter]: inspecting, redriving and discarding dead letters.
//   - [github.com/daybook-go/daybook/saga]: processes with compensation, and delayed commands.
//   - [github.com/daybook-go/daybook/saga/schedule]: cron jobs.
//   - [github.com/daybook-go/daybook/cmd/daybook]: migrate, grants, status, check, epoch, deadletter and saga commands.
//
// Test helpers are in aggregatetest, projectiontest, sagatest and postgrestest.
//
// # Guarantees
//
//   - An append is atomic across streams, and stored events never change.
//   - Log readers see every event once, in order, even when transactions commit out of order.
//   - A projection's writes commit with its checkpoint, so each event takes effect once.
//   - Messages are published at least once, in order per partition key.
//
// The manual starts at docs/README.md in the repository. It lists the tests behind each guarantee, and the limits.
package daybook
