package boundaries

import (
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var noon = time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)

func newVisits() *aggregate.Boundary[[]time.Time] {
	return aggregate.NewTimedBoundary("guest", func(times []time.Time, _ Booked, at time.Time) []time.Time { return append(times, at) }, events)
}

func TestTimedBoundaryHasTheRecordedTimes(t *testing.T) {
	t.Parallel()
	pool, _ := newPostgres(t)
	var hours atomic.Int64
	clock := func() time.Time { return noon.Add(time.Duration(hours.Load()) * time.Hour) }
	s := livetest.Store(t, pool, pgstore.Config{Clock: clock})
	visits := newVisits()
	want := slices.Repeat([]time.Time{noon}, 40) // enough for the cache
	livetest.Check(t, put(t, s, "a", slices.Repeat([]any{Booked{Guest: "ann"}}, len(want))...))
	for range 4 {
		hours.Add(1)
		want = append(want, clock())
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			if err := aggregate.NewRepository(s, things).In(w, "a").Decide(decided(Booked{Guest: "ann"})); err != nil {
				return err
			}
			got, err := visits.Read(w, "ann")
			if !slices.EqualFunc(got, want, time.Time.Equal) {
				t.Errorf("got %v, want %v", got, want)
			}
			return err
		})
		livetest.Check(t, err)
	}
}

func TestScenarioSetsTheRecordedTime(t *testing.T) {
	t.Parallel()
	s := aggregatetest.ForWork(t)
	repository := aggregate.NewRepository(s.Store(), things)
	booking := aggregatetest.In(repository, "a", Booked{Guest: "ann"})
	later := noon.Add(time.Hour)
	s.At(noon).Given(booking).At(later).When(func(w *aggregate.Work) error {
		if err := repository.In(w, "a").Decide(decided(Booked{Guest: "ann"})); err != nil {
			return err
		}
		got, err := newVisits().Read(w, "ann")
		if want := []time.Time{noon, later}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		return err
	}).Then(booking)
}

// One decision reads 200 values and tags one event with all of them. A rival that takes the last value makes it decide again.
func TestDecisionOnTwoHundredValues(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		var cart []string
		for i := range 200 {
			cart = append(cart, strconv.Itoa(i))
		}
		var seen []int
		take := func(w *aggregate.Work) error {
			taken := 0
			for _, room := range cart {
				n, err := rooms.Read(w, room)
				if err != nil {
					return err
				}
				taken += n
			}
			seen = append(seen, taken)
			if len(seen) == 1 {
				livetest.Check(t, put(t, s, "", Blocked{cart[199:]}))
			}
			return aggregate.NewRepository(s, things).In(w, "cart").Decide(decided(Blocked{cart}))
		}
		for range 2 {
			_, err := aggregate.Transact(t.Context(), s, take)
			livetest.Check(t, err)
		}
		if want := []int{0, 1, 201}; !slices.Equal(seen, want) {
			t.Errorf("the decisions saw %v, want %v", seen, want)
		}
	})
}
