// Package daybook is an event sourcing and CQRS framework for Go on PostgreSQL 15 or newer. An [App] wires
// aggregates, commands, projections and sagas to one event store, and runs them.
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
// # Wire an App
//
// Register everything first. [App.Migrate] reports all wiring mistakes together, then creates the tables. Error
// handling is omitted here; examples/quickstart is a complete program.
//
//	app := daybook.New(pool, daybook.Config{Strict: true})
//	accounts := daybook.Aggregate(app, AccountType)
//	daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
//	app.Project(Balances)
//	err := app.Migrate(ctx)
//
// [App.Sagas] adds processes with compensation, and [App.Schedule] adds cron jobs. Both need only PostgreSQL.
// [App.Publish] and [App.Inbox] connect services through a broker.
//
// # Run it
//
// [App.Run] starts the workers and your tasks, and stops them in order when ctx ends. Run any number of processes.
// [Config] selects their roles and limits their connections.
//
//	mux.Handle("GET /livez", app.Liveness())
//	mux.Handle("GET /readyz", app.Readiness())
//	err := app.Run(ctx, daybook.Serve(server))
//
// # Send a command and read your write
//
// [App.Send] loads the state, calls the decision and appends its events. It retries after a concurrent write. A view is
// eventually consistent, so a read can wait for the command's token.
//
//	reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
//	row, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(reply.Token))
//
// # Change a read model
//
// Raise its Version and deploy. The new version is built from the log beside the old one, and readers switch to it when
// it has caught up.
//
// # Change an event
//
// Declare an upcaster in the catalog. An App refuses to start if an undeclared change would lose stored data.
//
//	eventstore.TypeOf[Deposited]("account.deposited", eventstore.RenameField(1, "Amount", "Cents"))
//
// # Erase a person
//
// Fields tagged privacy:"personal" are encrypted with a key per person. [App.Forget] destroys that key and rebuilds
// the affected read models.
//
// # Operate it
//
// [github.com/daybook-go/daybook/telemetry] exports OpenTelemetry traces and metrics.
// [github.com/daybook-go/daybook/console] serves a web console, where operators find and retry stuck work.
//
//	app := daybook.New(pool, daybook.Config{Telemetry: telemetry.New(telemetry.Config{})})
//	ui, err := console.New(app, console.Config{Authorize: authorize})
//	mux.Handle("/ops/", ui)
//
// # Test it
//
// [github.com/daybook-go/daybook/daybooktest] runs the same wiring on a throw-away database.
//
//	app := daybooktest.Start(t, daybook.Config{}, register)
//	_, err := app.Send(t.Context(), "ada", Deposit{Cents: 100})
//	app.Settle(t) // projections and sagas are now idle
//
// # Packages
//
// Each also works without App.
//
//   - [github.com/daybook-go/daybook/eventstore]: events, streams, catalogs and tokens.
//   - [github.com/daybook-go/daybook/eventstore/postgres]: the event store.
//   - [github.com/daybook-go/daybook/eventstore/memory]: an in-memory store for tests.
//   - [github.com/daybook-go/daybook/eventstore/privacy]: encrypted personal fields. Its subpackage erasure erases them.
//   - [github.com/daybook-go/daybook/eventstore/protobuf]: Protocol Buffers messages as events.
//   - [github.com/daybook-go/daybook/aggregate]: repositories, transactions and idempotency keys.
//   - [github.com/daybook-go/daybook/aggregate/bus]: command routing and middleware.
//   - [github.com/daybook-go/daybook/aggregate/admission]: load shedding.
//   - [github.com/daybook-go/daybook/aggregate/commandhttp]: commands over HTTP.
//   - [github.com/daybook-go/daybook/snapshot]: snapshots of long streams.
//   - [github.com/daybook-go/daybook/projection]: read models.
//   - [github.com/daybook-go/daybook/projection/admin]: rebuilding, rolling back and verifying read models.
//   - [github.com/daybook-go/daybook/projection/window]: read models over event-time windows.
//   - [github.com/daybook-go/daybook/outbox]: publishing to brokers, and subscriptions. Its subpackages jetstream,
//     kafka, rabbitmq, redisstream and sqlqueue are the brokers.
//   - [github.com/daybook-go/daybook/outbox/inbox]: idempotent consumers in other services.
//   - [github.com/daybook-go/daybook/outbox/commands]: asynchronous commands.
//   - [github.com/daybook-go/daybook/outbox/deadletter]: inspecting, redriving and discarding dead letters.
//   - [github.com/daybook-go/daybook/saga]: processes with compensation, and delayed commands.
//   - [github.com/daybook-go/daybook/saga/admin]: inspecting and repairing saga instances.
//   - [github.com/daybook-go/daybook/saga/schedule]: cron jobs.
//   - [github.com/daybook-go/daybook/cmd/daybook]: the CLI, for migrations, status, streams, traces, projections,
//     sagas, dead letters and erasure.
//
// Further test helpers are in aggregatetest, projectiontest, sagatest and postgrestest.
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
