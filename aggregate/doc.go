// Package aggregate loads event-sourced aggregates and executes commands on them.
//
// # Define an aggregate
//
// An aggregate consists of a state, a function that applies an event to the state, and decisions. A decision takes
// the current state and returns new events, or an error to refuse the command. All of these are plain Go values and
// functions. The package example defines a complete bank account.
//
//	type Account struct{ Balance int64 }
//
//	func (a Account) Evolve(e Event) Account { … }
//
//	func (c Withdraw) Decide(a Account) ([]Event, error) {
//		if c.Cents > a.Balance {
//			return nil, ErrFunds
//		}
//		return []Event{Withdrawn{Cents: c.Cents}}, nil
//	}
//
//	var AccountType = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
//		eventstore.TypeOf[Deposited]("account.deposited"),
//		eventstore.TypeOf[Withdrawn]("account.withdrawn"),
//	))
//
// # Send commands with an App
//
// Register the type and its commands with a [github.com/daybook-go/daybook.App]. Send then loads the aggregate, calls
// the decision and appends its events.
//
//	accounts := daybook.Aggregate(app, AccountType)
//	daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide)
//
//	reply, err := app.Send(ctx, "42", Withdraw{Cents: 40})
//	account, err := accounts.Load(ctx, "42")
//
// After a concurrent write, the command is decided again on the new state. A decision must therefore have no side
// effects, and must not modify the state's maps or slices.
//
// # Use a repository directly
//
// [NewRepository] takes App.Store(), or the memory store in a test. [Repository.Handle] executes a command on one
// aggregate.
//
//	accounts := aggregate.NewRepository(store, AccountType)
//	result, err := accounts.Handle(ctx, "42", Withdraw{Cents: 40}.Decide)
//
// # Change several aggregates
//
// [Transact] stores the events of several aggregates atomically. Call it directly, or from a handler that is
// registered with daybook.Handle.
//
//	receipt, err := aggregate.Transact(ctx, store, func(w *aggregate.Work) error {
//		if err := accounts.In(w, "ada").Decide(Withdraw{Cents: 40}.Decide); err != nil {
//			return err
//		}
//		return accounts.In(w, "bob").Decide(Deposit{Cents: 40}.Decide)
//	})
//
// # Enforce a rule across streams
//
// A [Boundary] folds the events that share a tag value, in any streams. For a value that only one stream may hold, see
// [eventstore.UniqueKey].
//
//	var FreeSeats = aggregate.NewBoundary("course", Seats.Evolve, Events)
//
//	seats, err := FreeSeats.Read(w, "go-101") // inside Transact
//
// # Guarantees
//
//   - Events are stored only if no boundary that the command read has a new event.
//   - Events are stored only if no aggregate that the command read has changed since, unless [Unaffected] allows the
//     change.
//   - A command stores all its events or none. A failed command leaves nothing behind for later commands to see.
//   - A command with an idempotency key takes effect once across all processes, for as long as the store retains the
//     key. See [WithIdempotencyKey].
//   - The state after a command is folded from the stored form of its events, so it equals the result of a load. An
//     event that cannot be decoded is rejected before it is stored.
//   - An append whose confirmation is lost is sent again, and is never stored twice.
//
// # Where to go next
//
//   - [WithSnapshots] and [WithCache] speed up loading long streams.
//   - [Retry], [Unaffected] and [Exclusive] control what happens under contention.
//   - [IfVersion] makes a command conditional on the version that the caller has seen.
//   - [AtVersion] and [AsOf] load past states.
//   - [Transact] lists the errors that a command can return.
//   - [github.com/daybook-go/daybook/aggregate/aggregatetest] tests decisions without a database.
package aggregate
