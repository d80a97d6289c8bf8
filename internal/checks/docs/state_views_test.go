package docs

import (
	"testing"

	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

// region state-of
var Cards = projection.View[string, Card]{Name: "cards", Version: 1, Folds: projection.StateOf(CardType)}

// endregion

// region on-all
type CardRow struct {
	Card
	Version int64
}

var CardRows = projection.View[string, CardRow]{
	Name: "card_rows", Version: 1,
	Folds: projection.OnAll(CardType, func(r CardRow, e projection.Event[CardEvent]) CardRow {
		return CardRow{Card: r.Card.Evolve(e.Payload), Version: int64(e.Version)}
	}),
}

// endregion

func TestStateViewsGuide(t *testing.T) {
	t.Parallel()
	events := projectiontest.In("card-1", Charged{Cents: 40}, MonthEnded{})
	want := Card{Month: 1, Balance: 40}
	if got := projectiontest.Fold(t, Cards, events)["1"]; got != want {
		t.Errorf("the state is %+v, want %+v", got, want)
	}
	if got := projectiontest.Fold(t, CardRows, events)["1"]; got != (CardRow{want, 2}) {
		t.Errorf("the row is %+v, want %+v at version 2", got, want)
	}
}
