package projectiontest_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

type Deposited struct{ Cents int64 }

var Events = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))

// Balance is the row of one account.
type Balance struct{ Cents int64 }

func (b Balance) deposited(e projection.Event[Deposited]) Balance {
	return Balance{b.Cents + e.Payload.Cents}
}

var Balances = projection.View[string, Balance]{
	Name: "balances", Version: 1, Events: Events,
	Folds: []projection.Fold[string, Balance]{projection.On(projection.ByStream, Balance.deposited)},
}

// Fold returns the rows of a view without a database.
func Example() {
	kittest.Example(func(t testing.TB) { // the body of a test function
		rows := projectiontest.Fold(t, Balances, projectiontest.In("account-ada", Deposited{Cents: 100}, Deposited{Cents: 20}))
		fmt.Printf("%+v\n", rows)
	})
	// Output:
	// map[ada:{Cents:120}]
	// PASS
}
