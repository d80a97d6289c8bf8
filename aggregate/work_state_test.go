package aggregate_test

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

type (
	coinAdded struct{}
	coinPurse struct{ Coins map[string]int }
	// opaquePurse cannot be copied.
	opaquePurse struct {
		coins map[string]int
		other any
	}
)

func TestChangesToAStateAreLost(t *testing.T) {
	t.Parallel()
	t.Run("copied", func(t *testing.T) {
		testChangesAreLost(t, func(s coinPurse) map[string]int { return s.Coins }, func(coins map[string]int) coinPurse { return coinPurse{coins} })
	})
	t.Run("read again", func(t *testing.T) {
		testChangesAreLost(t, func(s opaquePurse) map[string]int { return s.coins },
			func(coins map[string]int) opaquePurse { return opaquePurse{coins, new(int)} })
	})
}

func testChangesAreLost[S any](t *testing.T, coins func(S) map[string]int, with func(map[string]int) S) {
	evolve := func(s S, _ coinAdded) S {
		if coins(s) == nil {
			s = with(map[string]int{})
		}
		coins(s)["eur"]++
		return s
	}
	store := memory.New(memory.Config{})
	purses := aggregate.NewRepository(store, aggregate.Define("purse", evolve, eventstore.NewCatalog(eventstore.TypeOf[coinAdded]("coin.added"))))
	stored := 0
	scribble := func(s S, want int) {
		t.Helper()
		if got := coins(s)["eur"]; got != want {
			t.Fatalf("the state has %d coins, want %d", got, want)
		} else if want > 0 {
			coins(s)["eur"] = -100
		}
	}
	greedy := func(s S) ([]coinAdded, error) {
		scribble(s, stored)
		stored++
		return []coinAdded{{}}, nil
	}
	for range 2 { // a new stream, and a loaded one
		_, err := aggregate.Transact(t.Context(), store, func(w *aggregate.Work) error {
			for range 40 {
				livetest.Check(t, purses.In(w, "1").Decide(greedy))
				state, err := purses.In(w, "1").State()
				livetest.Check(t, err)
				scribble(state, stored)
			}
			return nil
		})
		livetest.Check(t, err)
	}
	result, err := purses.Handle(t.Context(), "1", greedy, aggregate.Returns(func(_ string, _ []coinAdded, s S) int {
		scribble(s, stored)
		return 0
	}))
	livetest.Check(t, err)
	scribble(result.State, 81)
}
