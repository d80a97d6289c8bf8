// Package bus routes commands to their handlers. Each command type has a wire name and one handler. Middleware adds
// validation, retries, idempotency and other shared behaviour.
//
// A [github.com/daybook-go/daybook.App] owns a bus that already has [Validate], [Retry] and [Idempotent]. Applications
// use this package for its send options, further middleware and errors.
//
//	app := daybook.New(pool, daybook.Config{Middleware: []bus.Middleware{bus.Log(logger), bus.Authorize(check)}})
//	accounts := daybook.Aggregate(app, AccountType)
//	daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide)
//
//	reply, err := app.Send(ctx, "42", Withdraw{Cents: 40}, bus.WithKey(requestID))
//
// To register a handler on App.Bus yourself, name its command type with [TypeOf]. Then call [HandleAddressed] if the
// sender passes the aggregate's ID, [HandleAggregate] if the payload contains it, or [Handle] for any other function.
//
// To execute a command later or in another process, encode it with [Bus.Prepare] and pass it to [Bus.Dispatch].
//
// # Middleware
//
// The first middleware is the outermost. App adds Validate, Retry and Idempotent after yours. Keep this order:
//
//	Log         sees every outcome
//	Trace       covers the rest with a span
//	Authorize   rejects a sender before any work is done or revealed
//	Validate    keeps invalid commands out of the admission queue
//	Admit       sheds load; a retry keeps its slot
//	Retry       can repeat an unconfirmed append, because Idempotent follows
//	Idempotent  stores the result, refusal or expiry under the key
//
// # Guarantees
//
// With the middleware in that order:
//
//   - A command takes effect once per idempotency key, and a repeat gets the first outcome. Handlers may still run more
//     than once; see [Handle].
//   - A command that is forbidden, invalid or shed is not executed, and its key stays unused. A repeat gets the first
//     outcome even if it has become invalid, but not if it is forbidden.
//   - A command does not start after its deadline. Once its expiry is stored, no process executes it.
//   - Appended events carry the command's metadata and trace, and its ID as their causation ID.
//   - A panic becomes a [*PanicError]. Payloads, keys and scopes are never logged.
//
// # Errors
//
// A business rule's refusal is returned unchanged. A repeat returns an [*aggregate.RefusedError], which matches the
// original error if [aggregate.Refuses] declares it. [StateOf] classifies any result.
//
//	Error                        What to do
//	*InvalidCommandError         correct the command
//	*ForbiddenError              tell the user
//	*UnknownCommandError         register a handler, or deploy the code that has one
//	ErrExpired                   send a new command with a new key
//	*aggregate.VersionError      read the aggregate again
//	*eventstore.ReusedKeyError   give each request its own key
//	*eventstore.InProgressError  retry shortly
//	*admission.OverloadedError   retry after RetryAfter
//	eventstore.ErrUnconfirmed    retry with the same key; the append may have committed
//	*PanicError                  fix the bug; the log has the stack
//	*KeyUnusedError              fix the handler, or declare its type WithoutKey
//
// Other errors come from package [aggregate]. For queued commands, see [Operations] and
// [github.com/daybook-go/daybook/outbox/commands]. For HTTP, see [github.com/daybook-go/daybook/aggregate/commandhttp].
package bus
