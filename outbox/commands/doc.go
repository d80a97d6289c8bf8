// Package commands declares queued commands. A sender stores a command in the outbox, and a dispatcher passes it to
// the bus later, possibly in another process. The command's status and result are recorded as an operation, which
// the sender can poll or watch.
//
// A daybook.App runs a dispatcher in every process that has the Sagas role, which is on by default. Enqueue a
// registered command, and watch its operation:
//
//	id, err := app.Enqueue(ctx, "42", Withdraw{Cents: 100}, bus.WithKey("request-1"), bus.InScope("shop"))
//	if err != nil {
//		return err
//	}
//	for operation, err := range app.Queue().Watch(ctx, "shop", id) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(operation.State) // the last operation has the result
//	}
//
// Tune the dispatcher with daybook.Config.Commands, which is a [Config].
//
// To send a command as part of your own transaction, call app.WithTx(tx).Enqueue, or [Enqueue] in a handler. To
// receive the result as a message, name a topic with [bus.ReplyTo] and read it with [DecodeReply]. A slow handler can
// report its progress with [Progress].
//
// # Guarantees
//
//   - A command is executed only if the transaction that sent it commits.
//   - A command takes effect at most once. After a crash it may run again, but its idempotency key then returns the first
//     outcome. The key does not cover a handler's effects outside the store.
//   - Commands with the same target run one at a time, in the order in which they were sent. A command that is slow or
//     has to wait delays only its own target. A type that takes all workers leaves spare ones to the others.
//   - Every command finishes as done, refused, expired or failed, and the result and the reply are committed together. The
//     result never changes, unless an operator retries a failed command or its abandoned handler succeeds.
//   - A failed command is kept until an operator retries or dismisses it with "daybook command". A saga keeps its own.
//   - A command whose deadline passes before it starts never runs.
//   - A failing command is retried with backoff and without occupying a worker: for 15 minutes by default.
//   - An outage of the store's database uses up neither the attempts nor the timeout of a command. Only the attempt of
//     a saga's call counts, because it may have reached its provider.
//
// [CodeUnknownType] and the constants beside it list the reasons why a command can fail.
package commands
