package delivery

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// followAtRest returns the feed of a view that nobody waits for, at the start of a tick.
func followAtRest(t *testing.T) *feed {
	board, pace := new(demand.Board), demand.NewPace("view")
	board.SetListening(true)
	pace.Join(board)
	s := newTestSubscription(t, newFakeRows(3), newFakeBroker(), SubscriptionConfig{Silence: time.Hour, Buffer: 8})
	f := s.follow(t.Context(), consumer.Follower{Limit: 2, Pace: pace})
	t.Cleanup(f.Close)
	time.Sleep(time.Until(backoff.NextTick(time.Now(), pace.Tick())))
	return f
}

func TestDemandEndsTheWaitsOfASubscription(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]func(*testing.T, *feed){
		"for the relay": func(t *testing.T, f *feed) { f.sub.rest(t.Context(), time.Now()) },
		"for a message": func(t *testing.T, f *feed) {
			if _, err := f.Next(t.Context(), time.Now().Add(demand.DefaultInterval)); err != nil {
				t.Fatal(err)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := followAtRest(t)
			time.AfterFunc(demand.DefaultInterval+time.Millisecond, func() { f.pace.Reach(1) })
			for _, want := range []time.Duration{demand.DefaultInterval, time.Millisecond} {
				began := time.Now()
				wait(t, f)
				if got := time.Since(began); got != want {
					t.Errorf("the wait %s took %s, want %s", name, got, want)
				}
			}
		})
	}
}

func TestViewDoesNotRestOnABacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := followAtRest(t)
		for entries := 1; entries <= 5; entries++ {
			f.sub.receiver.put(t.Context(), item{wakeUp: true})
			if got, want := isQuick(f.pace), entries > 4; got != want {
				t.Errorf("with %d of 8 entries, the view is quick: %t, want %t", entries, got, want)
			}
		}
		f.advancedAt = time.Now()
		for i, want := range []bool{true, true, false} {
			if err := f.receive(t.Context(), time.Time{}); err != nil {
				t.Fatal(err)
			}
			if got := f.processPending().More; got != want {
				t.Errorf("batch %d has More %t, want %t", i, got, want)
			}
		}
	})
}
