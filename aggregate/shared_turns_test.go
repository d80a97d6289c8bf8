package aggregate_test

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A turn ends by the clock, so each case is repeated until it has run within one.
func TestTurnSavesReadsButDecidesNothing(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	table, hot := ability.Of(s.store).ChainTable(), shelfType.Stream("hot")
	handle := func(r *aggregate.Repository[shelf, event], decide func(shelf) ([]event, error)) aggregate.Result[shelf] {
		return must[aggregate.Result[shelf]](t)(r.Handle(t.Context(), "hot", decide))
	}
	inTurn := func(description string, try func() bool) {
		livetest.Eventually(t, description, func() bool {
			table.Contest(hot)
			if leave := table.JoinTurn(t.Context(), hot); leave != nil {
				defer leave()
			}
			handle(s.shelves, stock("pen"))
			return table.Current(hot) && try()
		})
	}
	inTurn("a command after the turn's first reads nothing", func() bool {
		s.gate.reads.Store(0)
		handle(s.shelves, stock("ink"))
		return s.gate.reads.Load() == 0
	})
	inTurn("the append finds a writer that takes no turns", func() bool {
		handle(s.shelves, stock("glue"))
		handle(s.other, reserve("glue"))
		result, err := s.shelves.Handle(t.Context(), "hot", reserve("glue"))
		if !errors.Is(err, errOutOfStock) {
			t.Fatalf("got %v, want a refusal, because the other process has the glue", err)
		}
		return result.Attempts > 1
	})
	s.stored()
}
