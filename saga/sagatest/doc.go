// Package sagatest tests sagas, either as given-when-then scenarios without a database or under injected faults on PostgreSQL.
//
// # Testing a saga of an App
//
// Pass [For] the same definition that you register with App.Sagas. The scenario needs no App, bus or store, and its clock
// advances only when the test says so:
//
//	func TestCheckoutCompensatesAfterDeadline(t *testing.T) {
//		sagatest.For(t, checkout.Definition).
//			Given(checkout.OrderPlaced{Account: "a1", Cents: 500}).
//			When(checkout.StockReserved{}).ThenSends(checkout.TakePayment{Cents: 500}).
//			WhenDeadline("take-payment").ThenCompensates("take-payment", "reserve-stock").
//			ThenCompensated()
//	}
//
// A scenario follows the latest run of one instance. [Scenario.Given] delivers the events that set it up. The When methods deliver an event, a
// command's result, a timer or an operator's action. The Then methods check the commands that were sent and the instance's state.
//
// A scenario runs no command handlers, and no function of a [saga.Call]; see [Scenario.WhenCallReturns]. To test the saga together with them, start the whole App with package daybooktest, and
// read the outcome with package saga/admin:
//
//	app := daybooktest.Start(t, daybook.Config{}, register) // register calls app.Sagas
//	if _, err := app.Send(t.Context(), "812", order.Place{Cents: 500}); err != nil {
//		t.Fatal(err)
//	}
//	app.Settle(t)
//	e, err := admin.Explain(t.Context(), app.Pool, "checkout", "812")
//	if err != nil || e.State != "completed" {
//		t.Errorf("got %v, %v; want a completed instance", e, err)
//	}
//
// # Which command caused an event
//
// A manager delivers an event without a key only to the instance whose command caused it. A [saga.Process] declares
// the answers of each step. A [saga.Flow] does not, so [Scenario.When] attributes such an event only if exactly one
// command is pending. That command is not the call of a function, and has neither a result nor an answer yet. The
// exceptions are a repeated event, and further events that another aggregate appends at the same time.
//
// Whoever started a flow can also append to its starting stream. If an event's type belongs to the aggregate of the
// start event, as "subscription.cancelled" does to that of "subscription.started", the command must also
//
//   - have been sent within the last hour,
//   - be addressed to that stream, if [Scenario.In] names it, and
//   - not replace a command that was executed without causing an event.
//
// Otherwise When fails the test. Declare the event with saga.ReactKey, or name its cause with [Scenario.WhenCausedBy].
// When cannot tell a user's event from the answer to a command that meets all these rules. Deliver a user's event with
// [Scenario.WhenKeyed], which fails unless the definition has a key for it.
//
// # Testing crashes
//
// [CrashEverywhere] runs the saga and your real command handlers on PostgreSQL. It repeats one scenario with
// crashes and with duplicate, reordered and late deliveries, and compares each outcome with that of a run without faults.
// It also delivers the event of a [saga.Wait] early, twice, late and never, and cancels the instance around each input.
//
// # Checks in every scenario
//
//   - Values survive storage. Each event is encoded and decoded with its catalog's codec, each command with
//     [eventstore.Msgpack], and the state in its stored form after each reaction. The test fails if a value cannot be encoded
//     or changes on the way.
//   - Only commands that can run count. A command that its own reaction has undone is not sent, and one whose method
//     Validate fails cannot succeed.
//   - Reactions are pure. Each runs twice on equal instances, and the test fails if the results differ. Reactions and
//     key functions run again before their step returns.
//   - Only folds change the state. The test fails if If, Each or the function that builds a command does.
//   - Commands are checked. A command that no Then method has checked fails the test, at the next When or when the test ends.
//     The saga's final command may be left to [Scenario.ThenCompleted] or [Scenario.ThenCompensated].
//
// No method returns an error. A failed check ends the test at once, names the method and prints the instance's history.
//
// See docs/guides/testing.md for the other test helpers.
package sagatest
