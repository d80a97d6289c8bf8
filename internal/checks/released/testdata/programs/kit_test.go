package programs

import (
	"log"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
)

var fatalType = aggregate.Define("account", func(a Account, e Event) Account {
	switch e := e.(type) {
	case Opened, Overdrawn, Settled:
	case Booked:
		a.Cents += e.Cents
	default:
		log.Fatalf("unknown event %T", e)
	}
	return a
}, accountEvents)

func TestEvolveExitsOnAnUnknownEvent(t *testing.T) {
	aggregatetest.For(t, fatalType).Given(Opened{}).When(Book{5}.Decide).Then(Booked{5})
}

func TestEvolveExitsOnAnUnknownEventInAUnitOfWork(t *testing.T) {
	bookInWork(t, fatalType, 5)
}

// rate is set once at the start of the program.
var rate = 1

var convertingType = aggregate.Define("account", func(a Account, e Event) Account {
	if booked, ok := e.(Booked); ok {
		a.Cents += rate * booked.Cents
	}
	return a
}, accountEvents)

func TestDeferRestoresAGlobal(t *testing.T) {
	defer func(old int) { rate = old }(rate)
	rate = 2
	aggregatetest.For(t, convertingType).Given(Booked{10}).When(Book{5}.Decide).Then(Booked{5}).ThenState(Account{Cents: 30})
}

func TestDeferRestoresAGlobalAfterAUnitOfWork(t *testing.T) {
	defer func(old int) { rate = old }(rate)
	rate = 2
	bookInWork(t, convertingType, -15)
}

func bookInWork(t *testing.T, typ *aggregate.Type[Account, Event], cents int) {
	s := aggregatetest.ForWork(t)
	accounts := aggregate.NewRepository(s.Store(), typ)
	s.Given(aggregatetest.In(accounts, "ada", Event(Opened{}), Event(Booked{10}))).
		When(func(w *aggregate.Work) error { return accounts.In(w, "ada").Decide(Book{cents}.Decide) }).
		Then(aggregatetest.In(accounts, "ada", Event(Booked{cents})))
}
