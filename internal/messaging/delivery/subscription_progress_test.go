package delivery

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

func TestOnlyActivePartitionsNeedCheckpointRows(t *testing.T) {
	t.Parallel()
	const partitions = 64
	random, now := rand.New(rand.NewPCG(1, 1)), time.Now()
	read := make([]eventstore.Position, partitions)
	m := newMarkTracker(read)
	var applied consumer.Progress
	for round := int64(1); round <= 100; round++ {
		for p := range read { // four relay segments at different checkpoints
			read[p] = eventstore.PositionAt(10*round + int64(p/16))
		}
		active := random.IntN(partitions)
		read[active], m.active[active] = eventstore.PositionAt(10*round+5), true
		now = now.Add(progressEvery)
		applied = applied.Raise(partitions, eventstore.Position{}, m.next(read, now))
		for p := range read {
			want := eventstore.PositionAt(10 * round)
			if p == active {
				want = read[p]
			}
			if got := applied.At(p); got != want {
				t.Fatalf("round %d: partition %d is at %s, want %s", round, p, got, want)
			}
		}
	}
}

func TestIdlePartitionsOvertakeABlockedOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestSubscription(t, newFakeRows(3), newFakeBroker(), SubscriptionConfig{Silence: time.Hour})
		feed := s.follow(t.Context(), consumer.Follower{Limit: 10})
		defer feed.Close()
		at, start := eventstore.PositionAt, time.Now()
		// The relay of partition 0 is stuck. The message of partition 1 has not arrived.
		s.mu.Lock()
		s.receiver.relay = relayProgress{{through: at(2)}, {tail: at(5), through: at(9)}, {through: at(9)}}
		s.mu.Unlock()
		s.receiver.buffer.tryPut(item{wakeUp: true})
		batch, err := feed.Next(t.Context(), start.Add(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		got := consumer.Progress{}.Raise(3, batch.Floor, batch.Marks)
		if got.At(0) != at(2) || !got.At(1).IsZero() || got.At(2) != at(9) || time.Since(start) != idleMarkDelay {
			t.Errorf("marks after %s: %v", time.Since(start), batch.Marks)
		}
	})
}
