// Package memory is an in-memory event store for tests, examples and programs that need no persistence. It implements
// the interfaces of package eventstore and passes the same conformance suite as the PostgreSQL store.
//
// An App always uses PostgreSQL. Give this store to a repository:
//
//	store := memory.New(memory.Config{})
//	accounts := aggregate.NewRepository(store, AccountType)
//	result, err := accounts.Handle(ctx, "ada", Deposit{Cents: 100}.Decide)
//
// [Store.Append] appends directly. [Store.Snapshots] returns the matching snapshot store.
//
// # Guarantees
//
//   - Appends are atomic and totally ordered. A read sees a prefix of that order.
//   - Events are copied when they are appended and when they are read, so callers cannot modify stored data.
//   - No lock is held while the body of a read loop runs, so the loop may append to the same store.
//   - The store starts no goroutines and needs no closing.
//
// Events are never removed, so memory use grows with the log. Positions have deliberate gaps, as they do in PostgreSQL
// after a rollback, to expose code that assumes consecutive positions.
//
// The store returns the errors of package eventstore, except [eventstore.ErrUnconfirmed]. Only an append inside
// [Store.WithStreamsLocked] can return [eventstore.ErrBusy].
package memory
