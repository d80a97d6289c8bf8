package aggregatetest_test

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
)

type (
	Account  struct{ Balance int64 } // the state
	Withdraw struct{ Cents int64 }   // a command

	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
)

var ErrFunds = errors.New("account: not enough money")

func (a Account) Evolve(e any) Account {
	switch e := e.(type) {
	case Deposited:
		a.Balance += e.Cents
	case Withdrawn:
		a.Balance -= e.Cents
	}
	return a
}

func (c Withdraw) Decide(a Account) ([]any, error) {
	if c.Cents > a.Balance {
		return nil, ErrFunds
	}
	return []any{Withdrawn{c.Cents}}, nil
}

var AccountType = aggregate.Define("account", Account.Evolve, eventstore.NewCatalog(
	eventstore.TypeOf[Deposited]("account.deposited"), eventstore.TypeOf[Withdrawn]("account.withdrawn")))

// The first withdrawal is accepted, and the second is refused.
func Example() {
	kittest.Example(func(t testing.TB) { // the body of a test function
		aggregatetest.For(t, AccountType).
			Given(Deposited{Cents: 100}).
			When(Withdraw{Cents: 40}.Decide).Then(Withdrawn{Cents: 40}).
			When(Withdraw{Cents: 500}.Decide).ThenError(ErrFunds)
	})
	// Output: PASS
}
