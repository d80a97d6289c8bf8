// Package saga coordinates work across aggregates that cannot share a transaction. A saga, or process manager, reacts to
// events, sends commands and stores its progress. Every instance ends completed or compensated, or is reported as stuck
// with a reason.
//
// # Defining a saga
//
// A [Process] is a list of steps. If a step is refused or misses its deadline, the earlier steps are compensated by their
// Undo commands. Once the pivot step has succeeded, the saga only moves forward.
//
//	type State struct {
//		Order string
//		Cents int64
//	}
//
//	func newState(e saga.Event[OrderPlaced]) State { return State{e.Payload.Order, e.Payload.Cents} }
//
//	// pay returns the target of the step's command, and the command.
//	func (s State) pay() (string, TakePayment) { return s.Order, TakePayment{Cents: s.Cents} }
//
//	var Checkout = saga.Define(saga.Process[State]{
//		Name: "checkout", Version: 1, Events: events,
//		Start: saga.StartOn(newState),
//		Steps: []saga.Step[State]{
//			{
//				Name: "take-payment", Do: saga.Send(State.pay), Undo: saga.Send(State.refund),
//				Succeeded: []saga.Answer[State]{saga.On(State.paid)},
//				Refused:   []saga.Answer[State]{saga.On(State.declined)},
//				Deadline:  15 * time.Minute,
//			},
//			{Name: "hand-over", Do: saga.Send(State.handOver), Pivot: true},
//		},
//		Completed: saga.Send(State.confirm), Compensated: saga.Send(State.cancel),
//	})
//
// # Running with App
//
// Register the handlers of the saga's commands, and the saga:
//
//	app := daybook.New(pool, daybook.Config{})
//	daybook.Command(app, "payment.take", payments, TakePayment.Decide) // and the other commands
//	app.Sagas(Checkout)
//
// App.Migrate installs the saga and App.Run runs it. If stored events would start a new saga, wrap it in [FromNow] to
// ignore them or in [FromBeginning] to process them.
//
// # Steps and other definitions
//
// A step learns its outcome from an [Answer], an event that its command caused, or from the reply, the result of the
// command's handler.
//
// To reach another service, make the step a function with [Call]. It gets the state and an idempotency key, and its
// result is folded into the state:
//
//	{Name: "charge", Do: saga.Call(payments.Charge, State.charged), Undo: saga.Call(payments.Refund, nil)}
//
// A step can be a child: a sequence of steps that runs inside the instance, and is compensated with it. [Step.Steps]
// declares a branch, a fallback or one of several parallel sequences. [Child] runs a sequence for each item, such as each
// seller of an order, and [ItemKeyOf] takes an event to one of those children.
//
// There are other kinds of definition. [NewReactor] sends commands in reaction to events, and [CallOn] calls a function.
// Neither has state. [After] sends a delayed command that an event can cancel. A [Flow] is a state machine, for loops.
//
// # Guarantees
//
//   - State, history, commands, timers and the checkpoint commit in one transaction. A command is sent if and only if
//     that transaction commits.
//   - An event takes effect once per instance, despite crashes and redeliveries. Resetting a consumer resends nothing.
//   - The events of one partition key reach an instance in log order, one at a time.
//   - A resent command has the same ID and payload, so handlers can deduplicate it. See [Send].
//   - Steps are compensated one at a time, in reverse order of completion, including steps whose outcome is unknown.
//     The items of a step, and children that run side by side, are compensated concurrently.
//   - An instance keeps the version of the definition that it started with.
//
// # Further reading
//
// [Definition] has the rules for writing and changing definitions. Package saga/sagatest tests them without a database.
// Package saga/admin inspects instances and repairs stuck ones. Package saga/schedule runs cron jobs.
package saga
