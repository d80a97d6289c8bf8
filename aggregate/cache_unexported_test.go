package aggregate_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/snapshot"
)

// tangle is a state whose fold depends on shared memory, on spare capacity, and on the difference of nil and empty.
type tangle struct {
	lists [3][]int
	sets  [3]map[int]time.Time
	rows  []map[int]time.Time
}

type tangled struct{ Move, To, From, Value int }

// The last move makes two slices overlap in part, which no copy preserves.
const tangleMoves = 13

func (s tangle) evolve(e tangled) tangle {
	list := s.lists[e.From]
	switch e.Move {
	case 0, 1:
		s.lists[e.To] = append(list, e.Value)
	case 2:
		s.lists[e.To] = list[:len(list)/2]
	case 3:
		s.lists[e.To] = list[:cap(list)]
	case 4:
		s.lists[e.To] = make([]int, 0, e.Value%5)
	case 5:
		s.lists[e.To] = nil
		s.sets[e.From] = nil
	case 6:
		s.sets[e.To] = map[int]time.Time{}
	case 7:
		s.sets[e.To] = s.sets[e.From]
	case 8, 9:
		if set := s.sets[e.To]; set != nil {
			set[e.From] = time.Unix(int64(e.Value), 0)
		}
	case 10:
		s.rows = append(s.rows, s.sets[e.From])
	case 11:
		if len(s.rows) > 0 {
			s.rows = append(s.rows[:0], s.rows[1:]...)
		}
	case 12:
		s.lists[e.To] = list[len(list)/2:]
	}
	return s
}

func (s tangle) spoil() {
	for i, list := range s.lists {
		clear(list[:cap(list)])
		clear(s.sets[i])
	}
	clear(s.rows)
}

var tangleType = aggregate.Define("tangle", tangle.evolve, eventstore.NewCatalog(eventstore.TypeOf[tangled]("tangle.tangled")))

func TestCachedUnexportedStateEqualsAReplay(t *testing.T) {
	t.Parallel()
	observer := &spyObserver{}
	tangles := aggregate.NewRepository(memory.New(memory.Config{}), tangleType, aggregate.WithCache(1<<20), aggregate.WithObserver(observer))
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		moves := tangleMoves - int(seed%2)
		var want tangle
		for step := range 80 {
			e := tangled{Move: random.IntN(moves), To: random.IntN(3), From: random.IntN(3), Value: 1 + step}
			want = want.evolve(e)
			got, err := tangles.Handle(t.Context(), fmt.Sprint(seed), func(tangle) ([]tangled, error) { return []tangled{e}, nil })
			livetest.Check(t, err)
			if !reflect.DeepEqual(got.State, want) {
				t.Fatalf("seed %d, step %d: got %v, want %v", seed, step, got.State, want)
			}
			if load := observer.load(t); moves < tangleMoves && step > 1 && !load.Cached {
				t.Fatalf("seed %d, step %d: the state was not cached", seed, step)
			}
			got.State.spoil()
		}
	}
}

func TestSnapshotsRefuseUnexportedState(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	text := panicOf(func() {
		aggregate.NewRepository(store, tangleType, aggregate.WithCache(1<<20), aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)))
	})
	if !strings.Contains(text, "snapshots: ") || !strings.Contains(text, "tangle") {
		t.Errorf("got the panic %q, want a refusal of snapshots", text)
	}
}
