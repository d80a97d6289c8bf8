// Package memory is an in-memory event store for tests, examples and programs that need no persistence. It implements
// the interfaces of package eventstore and passes the same conformance suite as the PostgreSQL store.
//
// An App always uses PostgreSQL. Use this store directly, or give it to a repository:
//
//	store := memory.New(memory.Config{})
//	result, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, event))
//
//	accounts := aggregate.NewRepository(store, AccountType)
//
// [Store.Snapshots] returns the matching snapshot store, and [Store.Log] reads the log in pages.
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
