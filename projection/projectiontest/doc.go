// Package projectiontest tests views: given some events, it checks the resulting rows.
//
// [Fold] runs a view in memory and needs no database:
//
//	rows := projectiontest.Fold(t, Balances, projectiontest.In("account-ada", account.Deposited{Cents: 100}))
//
// [For] runs the view on PostgreSQL, which also tests its table:
//
//	projectiontest.For(t, postgrestest.New(t), Balances).
//		Given("account-ada", account.Deposited{Cents: 100}, account.Withdrawn{Cents: 30}).
//		Then(map[string]Balance{"ada": {Cents: 70}})
//
// Events are encoded and decoded with the view's catalog, so a test fails on an event that cannot be stored. Versions
// and positions start at 1, and every event has the timestamp [RecordedAt].
//
// At the end of the test, the events are replayed. The test fails if the rows differ, as when a fold reads the clock.
package projectiontest
