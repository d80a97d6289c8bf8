// Package aggregatetest tests an aggregate's decisions in given/when/then style, without a database.
//
//	aggregatetest.For(t, account.Type).
//		Given(account.Opened{Owner: "ada"}, account.Deposited{Cents: 100}).
//		When(account.Withdraw{Cents: 40}.Decide).
//		Then(account.Withdrawn{Cents: 40})
//
// Use [Scenario.ThenError] to expect a refusal, and [Scenario.ThenState] to check the resulting state. A failing step
// stops the test and shows a diff. The test also fails if the outcome of a When is never checked.
//
// Every event is encoded with the type's catalog and decoded again before it is folded. A scenario therefore also
// detects events that cannot be stored, or that change when they are read back.
//
// A test fails if the live state would differ from a replay. When fails if the decision changes its state. At the end
// of the test, the events are replayed to detect an Evolve that is not pure, or that matches only a pointer to an event.
//
// [ForWork] tests a unit of work in the same style, including its boundaries and unique keys.
//
// A scenario does not cover versions, conflicts or metadata. Test those with a repository on
// [github.com/daybook-go/daybook/eventstore/memory], or test a whole App with
// [github.com/daybook-go/daybook/daybooktest].
package aggregatetest
