package aggregate_test

import (
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestRepeatedDecisionReadsItsStreamsTogether(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	s := newPreloadStore(t, db, pgstore.Config{})
	other := aggregate.NewRepository(livetest.Store(t, db, pgstore.Config{}), pileType)
	for name, c := range map[string]struct {
		options      []aggregate.Option
		first, again int // the piles that each decision uses
		trips        int64
	}{
		"same":   {nil, 13, 13, 1},
		"cached": {[]aggregate.Option{aggregate.WithCache(1 << 20)}, 13, 13, 1},
		"many":   {nil, 20, 20, 2},
		"more":   {nil, 3, 5, 3},
		"fewer":  {nil, 5, 2, 1},
	} {
		r := aggregate.NewRepository(s, pileType, c.options...)
		for n := range max(c.first, c.again) {
			growPile(t, other, name+strconv.Itoa(n), 1)
		}
		var decisions int
		var trips int64
		receipt, err := aggregate.Transact(context.WithValue(t.Context(), &s.trips, true), s, func(w *aggregate.Work) (err error) {
			if decisions++; decisions == 1 {
				for n := range c.first {
					err = errors.Join(err, r.In(w, name+strconv.Itoa(n)).Decide(pileUp(1)))
				}
				for n := range max(c.first, c.again) {
					growPile(t, other, name+strconv.Itoa(n), 2)
				}
				return err
			}
			s.trips.Store(0)
			for n := range c.again {
				wantPile(t, r, w, name+strconv.Itoa(n), 3)
				err = errors.Join(err, r.In(w, name+strconv.Itoa(n)).Decide(pileUp(1)))
			}
			trips = s.trips.Load()
			return err
		})
		if err != nil || decisions != 2 || trips != c.trips || len(receipt.Versions) != c.again {
			t.Errorf("%s: got %d decisions, %d round trips in the last, %d streams and error %v; want 2, %d and %d",
				name, decisions, trips, len(receipt.Versions), err, c.trips, c.again)
		}
	}
}

func TestStreamThatIsNoLongerUsedFailsNoDecision(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	s := newPreloadStore(t, db, pgstore.Config{})
	store := livetest.Store(t, db, pgstore.Config{})
	r, other := aggregate.NewRepository(s, pileType), aggregate.NewRepository(store, pileType)
	growPile(t, other, "used", 1)
	growPile(t, other, "spoiled", 1)
	decisions := 0
	_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
		err := r.In(w, "used").Decide(pileUp(1))
		if decisions++; decisions == 1 {
			wantPile(t, r, w, "spoiled", 1)
			_, spoilErr := store.Append(t.Context(), eventstore.To(pileType.Stream("spoiled"), eventstore.AnyVersion, eventstore.EventData{Type: "pile.unknown", Data: []byte("{}")}))
			livetest.Check(t, spoilErr)
		}
		return err
	})
	if err != nil || decisions != 2 {
		t.Errorf("got %d decisions and the error %v, want success with the second", decisions, err)
	}
	if _, err := r.Load(t.Context(), "spoiled"); err == nil {
		t.Error("the stream can be loaded, so the test proves nothing")
	}
}
