package boundaries

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// TestCachedModel mixes reads and decisions on cached states with late commits, rollbacks and removals, in a seeded
// order. Every state must equal a full read, and a decision must commit exactly if its state is still current.
func TestCachedModel(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, s := newPostgres(t)
	random := rand.New(rand.NewPCG(*seed, 1))
	lists := []*guestList{newGuestList(), newGuestList()} // as in two processes
	rooms := []string{"a", "b"}
	var open []pgx.Tx
	var streams []string
	add := func(to eventstore.Appender, room string) {
		streams = append(streams, fmt.Sprint("s", len(streams)))
		fill(t, to, streams[len(streams)-1], room, 1+random.IntN(15))
	}
	end := func() {
		i := random.IntN(len(open))
		if random.IntN(4) == 0 {
			livetest.Check(t, open[i].Rollback(t.Context()))
		} else {
			livetest.Check(t, open[i].Commit(t.Context()))
		}
		open = slices.Delete(open, i, i+1)
	}
	disturb := func() {
		switch room, kind := rooms[random.IntN(2)], random.IntN(20); {
		case kind < 4 && len(open) < 3:
			open = append(open, begin(t, pool))
			add(livetest.InTx(s, open[len(open)-1]), room)
		case kind < 10 && len(open) > 0:
			end()
		case kind == 10 && len(streams) > 0:
			untag(t, pool, streams[random.IntN(len(streams))])
		default:
			add(s, room)
		}
	}

	var cached, conflicts, commits int
	for step := range max(200, testscale.N(1_000)) {
		disturb()
		l := lists[random.IntN(2)]
		room := rooms[random.IntN(2)]
		if l.wantCurrent(t, s, room) > 0 {
			cached++
		}
		if random.IntN(4) > 0 {
			continue
		}
		var current bool
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			saw, err := l.Read(w, room)
			if err != nil {
				return err
			}
			disturb()
			for len(open) > 0 { // the append would wait for them
				end()
			}
			now, _ := newGuestList().read(t, s, room)
			current = slices.Equal(saw, now)
			id := fmt.Sprint("decided", step)
			return aggregate.NewRepository(s, things).In(w, id).Create(decided(Booked{Room: room, Guest: id}))
		}, once)
		switch {
		case current && err == nil:
			commits++
		case !current && errors.Is(err, eventstore.ErrConflict):
			conflicts++
		default:
			t.Fatalf("seed %d, step %d: got %v, and the state was current: %t", *seed, step, err, current)
		}
	}
	if cached == 0 || conflicts == 0 || commits == 0 {
		t.Errorf("seed %d: the schedule had %d cached reads, %d conflicts and %d commits, want some of each", *seed, cached, conflicts, commits)
	}
}
