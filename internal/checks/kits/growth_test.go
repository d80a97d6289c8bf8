package kits

import (
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	stocked struct{ Item string }
	reorder struct{}
	rounds  struct{ Count int }
	// shelf gains an entry with each event.
	shelf struct{ Items map[string]int }
)

func (s shelf) evolve(e stocked) shelf {
	if s.Items == nil {
		s.Items = map[string]int{}
	}
	s.Items[e.Item]++
	return s
}

var (
	events    = eventstore.NewCatalog(eventstore.TypeOf[stocked]("shelf.stocked"))
	shelves   = aggregate.Define("shelf", shelf.evolve, events)
	stateView = projection.View[string, shelf]{Name: "shelves", Version: 1, Folds: projection.StateOf(shelves)}
	plainView = projection.View[string, shelf]{Name: "shelves", Version: 1, Events: events, Folds: []projection.Fold[string, shelf]{
		projection.On(projection.ByStream, func(s shelf, e projection.Event[stocked]) shelf { return s.evolve(e.Payload) }),
	}}
	reorders = saga.Define(saga.Flow[rounds]{
		Name: "reorders", Version: 1, Events: events, Start: saga.StartOn(func(saga.Event[stocked]) rounds { return rounds{} }),
		Reactions: []saga.Reaction[rounds]{
			saga.React(func(r rounds, _ saga.Event[stocked], fx *saga.Effects) rounds { return orderDaily(r, fx) }),
			saga.ReactTimer("day", orderDaily),
		},
	})
)

func orderDaily(r rounds, fx *saga.Effects) rounds {
	fx.Send("order", "supplier", reorder{})
	fx.After("day", 24*time.Hour)
	return rounds{r.Count + 1}
}

func item(i int) stocked { return stocked{strconv.Itoa(i)} }

// history returns n events, and the state after them.
func history(n int) (all []any, end shelf) {
	for i := range n {
		all = append(all, item(i))
		end = end.evolve(item(i))
	}
	return all, end
}

func stock(i int) func(shelf) ([]stocked, error) {
	return func(shelf) ([]stocked, error) { return []stocked{item(i)}, nil }
}

func fold(view projection.View[string, shelf]) func(*testing.T, int) {
	return func(t *testing.T, n int) {
		all, _ := history(n)
		if got := len(projectiontest.Fold(t, view, projectiontest.In("shelf-1", all...))["1"].Items); got != n {
			t.Errorf("the row has %d of %d items", got, n)
		}
	}
}

// Allocations stand for the work, so this test does not run in parallel.
func TestWorkOfAKitGrowsLinearly(t *testing.T) {
	testscale.Long(t)
	for name, kit := range map[string]struct {
		events   int
		scenario func(t *testing.T, n int)
	}{
		"Fold of a state view": {6000, fold(stateView)},
		"Fold of a plain view": {6000, fold(plainView)},
		"view on the database": {1000, func(t *testing.T, n int) {
			all, end := history(n)
			projectiontest.For(t, pgtest.New(t), stateView).Given("shelf-1", all...).Then(map[string]shelf{"1": end})
		}},
		"units of work": {500, func(t *testing.T, n int) {
			s := aggregatetest.ForWork(t)
			repository := aggregate.NewRepository(s.Store(), shelves)
			for i := range n {
				id := strconv.Itoa(i / 10)
				s.When(func(w *aggregate.Work) error { return repository.In(w, id).Decide(stock(i)) }).Then(aggregatetest.In(repository, id, item(i)))
			}
		}},
		"reactions": {200, func(t *testing.T, n int) {
			s := sagatest.For(t, reorders).Given(item(0))
			for range n {
				s.WhenReply("order", saga.ReplyDone).WhenTimer("day").ThenSends(reorder{})
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			allocations := func(n int) uint64 {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				t.Run(strconv.Itoa(n), func(t *testing.T) { kit.scenario(t, n) })
				runtime.ReadMemStats(&after)
				return after.Mallocs - before.Mallocs
			}
			short, long := allocations(kit.events), allocations(4*kit.events)
			t.Logf("%d events take %d allocations, and four times as many take %d", kit.events, short, long)
			if long > 5*short {
				t.Errorf("four times the events take %.1f times the allocations", float64(long)/float64(short))
			}
		})
	}
}
