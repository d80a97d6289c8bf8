// Package projection builds read models: PostgreSQL tables that are kept up to date from the event log.
//
// # Define a view
//
// A [View] has one row per key. Its folds are pure functions that compute a row's next state from an event. The table
// is derived from the Go types.
//
//	type Balance struct{ Cents int64 }
//
//	func (b Balance) deposited(e account.Deposited) Balance { return Balance{b.Cents + e.Cents} }
//
//	var Balances = projection.View[string, Balance]{
//		Name: "balances", Version: 1, Events: account.Events,
//		Folds: []projection.Fold[string, Balance]{
//			projection.Of(Balance.deposited),
//			projection.Of(Balance.withdrawn),
//		},
//	}
//
// [Of] keys the rows by stream, and [By] by a function. [On] gives a fold the whole [Event]. For any other read model,
// define a [Projection], whose handlers run your own SQL.
//
// # Run it
//
// Register projections with a daybook.App, which creates their tables and runs them in the background.
// Error handling is omitted here.
//
//	app := daybook.New(pool, daybook.Config{})
//	app.Project(Balances)
//	err := app.Migrate(ctx)
//	err = app.Run(ctx)
//
// A projection with Inline set runs in the transaction that appends the events instead; see [View.Inline].
//
// # Read it
//
// Use [View.Get], [View.Find] and [View.All], or query readmodels.balances with SQL. Read models are eventually
// consistent. To read your own write, pass the command's token to [AtLeast] or to a [Waiter].
//
//	reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
//	row, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(reply.Token))
//
// Such a read returns a row that includes the write, or an error such as [*StaleError] or [*ParkedError].
//
// [View.Watch] yields a row now and after each change.
//
// # Change it
//
// Raise Version and deploy. The new version is built from the log beside the old one, and readers switch to it when it
// has caught up.
//
// # Guarantees
//
//   - Each event takes effect exactly once, even after a crash. Rows and checkpoint commit in one transaction, and a
//     worker that has been replaced cannot commit.
//   - Events are applied in log order, one at a time across all processes. With several segments, or with a topic as the
//     source, the order holds per partition key.
//   - A failed event blocks only its partition key, whose events are applied later, in order. The event is retried and
//     then parked as a dead letter. It is skipped only if an operator discards it. See [Park] and [Stop].
//
// Folds and handlers run again when a batch is retried, so they must have no effects outside their row or transaction.
//
// # Related packages
//
//   - [github.com/daybook-go/daybook/projection/projectiontest] tests views.
//   - [github.com/daybook-go/daybook/projection/viewhttp] serves changing rows as server-sent events.
//   - [github.com/daybook-go/daybook/projection/window] aggregates events over time windows.
//   - [github.com/daybook-go/daybook/projection/admin] rebuilds, switches and verifies projections.
//   - [github.com/daybook-go/daybook/outbox/deadletter] redrives and discards dead letters.
package projection
