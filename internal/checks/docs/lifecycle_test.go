package docs

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
)

type (
	CardEvent any
	Charged   struct{ Cents int64 }
	Destroyed struct{}
)

var CardEvents = eventstore.NewCatalog(eventstore.TypeOf[Charged]("card.charged"), eventstore.TypeOf[Destroyed]("card.destroyed"),
	eventstore.TypeOf[MonthEnded]("card.month-ended"), eventstore.TypeOf[CarriedForward]("card.carried-forward"))

// region lifecycle-define
var CardType = aggregate.Define("card", Card.Evolve, CardEvents,
	aggregate.ClosedBy[Destroyed](),
	aggregate.StartsOverAt[CarriedForward]())

// endregion

// region lifecycle-period
type Card struct{ Month, Balance int64 }

type MonthEnded struct{}
type CarriedForward struct{ Month, Balance int64 }

func (c Card) Evolve(e CardEvent) Card {
	switch e := e.(type) {
	case Charged:
		c.Balance += e.Cents
	case MonthEnded:
		c.Month++
	case CarriedForward:
		c.Month, c.Balance = e.Month, e.Balance
	}
	return c
}

func EndMonth(c Card) ([]CardEvent, error) {
	return []CardEvent{MonthEnded{}, CarriedForward{Month: c.Month + 1, Balance: c.Balance}}, nil
}

// endregion

func TestClosingGuide(t *testing.T) {
	t.Parallel()
	// region lifecycle-test
	aggregatetest.For(t, CardType).
		Given(Charged{Cents: 40}).
		When(EndMonth).Then(MonthEnded{}, CarriedForward{Month: 1, Balance: 40}).
		Given(Destroyed{}).
		When(EndMonth).ThenError(eventstore.ErrStreamClosed)
	// endregion
}
