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
// A scenario follows one instance. [Scenario.Given] delivers the events that set it up. The When methods deliver an event, a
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
// # Testing crashes
//
// [CrashEverywhere] runs the saga and your real command handlers on PostgreSQL, without an App. It repeats one scenario with
// crashes and with duplicate, reordered and late deliveries, and compares each outcome with that of a run without faults.
//
// # Checks in every scenario
//
//   - Values survive storage. Each event is encoded and decoded with its catalog's codec, each command with
//     [eventstore.Msgpack], and the state in its stored form after each reaction. The test fails if a value cannot be encoded
//     or changes on the way.
//   - Reactions are pure. Each runs twice on equal instances, and the test fails if the results differ.
//   - Commands are checked. A command that no Then method has checked fails the test, at the next When or when the test ends.
//     The saga's final command may be left to [Scenario.ThenCompleted] or [Scenario.ThenCompensated].
//
// No method returns an error. A failed check ends the test at once, names the method and prints the instance's history.
//
// See docs/guides/testing.md for the other test helpers.
package sagatest
