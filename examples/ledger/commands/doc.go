// Package commands defines the ledger's commands and their handlers. Commands are serializable, so they can be sent over
// HTTP or through the outbox. Add them to an App with [Register]:
//
//	commands.Register(app, commands.Aggregates(app))
//	reply, err := app.Bus().Send(ctx, commands.OpenAccount{Name: "assets:cash", NeverBelowZero: true}, bus.WithKey("k1"))
//
// # Guarantees
//
//   - A command executes once per idempotency key. A repeat gets the first reply or refusal.
//   - If [PostEntry].Key is empty, the entry key derives from the idempotency key. A repeat therefore posts no second
//     entry, even after the stored outcome has expired.
//   - If [PostEntry].Key is set, it deduplicates across commands. The same entry succeeds without a write and sets
//     [Receipt].Already. A different entry fails with entry.ErrKeyUsed.
//
// # Errors
//
//	*journal.RuleError     the command is invalid in any state; wrapped in *bus.InvalidCommandError and never stored
//	*book.RejectedError    the ledger's current state forbids the command
//	any other error        see packages bus and aggregate
package commands
