// Package daybook is an event sourcing and CQRS framework for Go on PostgreSQL 15 or newer. An [App] wires
// aggregates, commands, projections and sagas to one event store, and runs them.
//
//	command ──► aggregate ──► event store ──► projection ──► read model
//	                              ├─────────► saga ──► further commands
//	                              └─────────► outbox ──► relay ──► broker
//
// # A first program
//
// An aggregate is a state, a function that applies an event to it, and commands that decide on new events. A catalog
// gives each event type its stored name.
//
//	type (
//		Account   struct{ Balance int64 } // the state
//		Deposit   struct{ Cents int64 }   // a command
//		Deposited struct{ Cents int64 }   // an event
//	)
//
//	func (a Account) Evolve(e Deposited) Account          { return Account{a.Balance + e.Cents} }
//	func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }
//
//	var AccountType = aggregate.Define("account", Account.Evolve,
//		eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited")))
//
//	func main() {
//		ctx := context.Background()
//		pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer pool.Close()
//
//		app := daybook.New(pool, daybook.Config{})
//		defer app.Close()
//		accounts := daybook.Aggregate(app, AccountType)
//		daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
//		if err := app.Migrate(ctx); err != nil { // reports all wiring mistakes, then creates the tables
//			log.Fatal(err)
//		}
//
//		reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
//		if err != nil {
//			log.Fatal(err)
//		}
//		fmt.Println(reply.Stream, "is at version", reply.Version)
//	}
//
// [App.Send] loads the state, calls the decision and appends its events. It retries after a concurrent write. The package
// example adds a read model to this program, and the example of [App] shows the whole pipeline.
//
// # Features
//
// Each of these symbols has a runnable example.
//
//   - [App.Send]: idempotency keys and refusals.
//   - [App.WithSQLTx]: commands in your own transaction, of database/sql, GORM or pgx.
//   - [App.Project]: reading your own write from a view, rebuilding a view as a new version, and redriving a dead letter.
//   - [App.EventTable]: querying all events with SQL.
//   - [App.Sagas]: a process with compensation, and a delayed command.
//   - [App.Publish]: publishing events to a broker.
//   - [App.Bus]: serving commands over HTTP.
//   - [Aggregate]: changing an event type with an upcaster.
//   - [App.Forget]: encrypting personal fields, and erasing them.
//   - [App.Import]: storing the rows of a table, or other history, beside commands.
//   - [App.Findings]: the checks that find risks of wrong or lost data.
//
// [App.Enqueue] queues commands, [App.Schedule] adds cron jobs, and [App.Inbox] consumes the events of other
// services. Only publishing and consuming need a broker.
//
// # Running a service
//
// [App.Run] starts the workers and your tasks, and stops them in order when ctx ends. Run any number of processes.
// [Config] selects their roles and limits their connections.
//
//	mux.Handle("GET /livez", app.Liveness())
//	mux.Handle("GET /readyz", app.Readiness())
//	err := app.Run(ctx, daybook.Serve(server))
//
// [github.com/daybook-go/daybook/telemetry] exports OpenTelemetry traces and metrics.
// [github.com/daybook-go/daybook/console] serves a web console, where operators find and retry stuck work.
//
// # Testing
//
// [github.com/daybook-go/daybook/daybooktest] runs the same wiring on a throw-away database.
//
//	app := daybooktest.Start(t, daybook.Config{}, register)
//	_, err := app.Send(t.Context(), "ada", Deposit{Cents: 100})
//	app.Settle(t) // waits until projections and sagas are idle
//
// # Developing and deploying
//
// `daybook dev -- go run .` runs a program on a local development database, where [App.Migrate] follows its edits without
// new versions. Before a deployment, [App.Rehearse] runs the new code against the stored history, and reports what would
// change.
//
// # Tenants
//
// [Config.Tenants] keeps the data of many tenants apart in one store, and [WithTenant] selects one. [NewShards] spreads
// tenants over several PostgreSQL servers.
//
// # Guarantees
//
//   - An append is atomic across streams, and stored events never change.
//   - Log readers see every event once, in order, even when transactions commit out of order.
//   - A projection's writes commit with its checkpoint, so each event takes effect once.
//   - Messages are published at least once, in order per partition key.
//
// # Packages
//
// These packages declare what an application registers with an App, and the settings and results of its parts.
//
//   - [github.com/daybook-go/daybook/eventstore]: events, streams, catalogs and tokens.
//   - [github.com/daybook-go/daybook/eventstore/postgres]: the event store's settings, status and migrations.
//   - [github.com/daybook-go/daybook/eventstore/memory]: an in-memory store for tests.
//   - [github.com/daybook-go/daybook/eventstore/privacy]: encrypted personal fields. Its subpackage erasure erases them.
//   - [github.com/daybook-go/daybook/eventstore/protobuf]: Protocol Buffers messages as events.
//   - [github.com/daybook-go/daybook/aggregate]: repositories, transactions and idempotency keys.
//   - [github.com/daybook-go/daybook/aggregate/bus]: send options, middleware and the errors of commands.
//   - [github.com/daybook-go/daybook/aggregate/admission]: load shedding.
//   - [github.com/daybook-go/daybook/aggregate/commandhttp]: commands over HTTP.
//   - [github.com/daybook-go/daybook/snapshot]: snapshots of long streams.
//   - [github.com/daybook-go/daybook/projection]: read models.
//   - [github.com/daybook-go/daybook/projection/admin]: rebuilding, rolling back and verifying read models.
//   - [github.com/daybook-go/daybook/projection/viewhttp]: rows of a view as server-sent events.
//   - [github.com/daybook-go/daybook/projection/window]: read models over event-time windows.
//   - [github.com/daybook-go/daybook/outbox]: publishing to brokers, and subscriptions. Its subpackages jetstream,
//     kafka, rabbitmq, redisstream and sqlqueue are the brokers.
//   - [github.com/daybook-go/daybook/outbox/inbox]: consuming the events of other services.
//   - [github.com/daybook-go/daybook/outbox/commands]: queued commands.
//   - [github.com/daybook-go/daybook/outbox/deadletter]: inspecting, redriving and discarding dead letters.
//   - [github.com/daybook-go/daybook/saga]: processes with compensation, and delayed commands.
//   - [github.com/daybook-go/daybook/saga/admin]: inspecting and repairing saga instances.
//   - [github.com/daybook-go/daybook/saga/schedule]: cron jobs.
//   - [github.com/daybook-go/daybook/cmd/daybook]: the CLI, for migrations, status, streams, traces, projections,
//     sagas, dead letters and erasure.
//
// Further test helpers are in aggregatetest, projectiontest, sagatest and postgrestest.
//
// The manual starts at docs/README.md in the repository, with a tutorial. It lists the tests behind each guarantee,
// and the limits.
package daybook
