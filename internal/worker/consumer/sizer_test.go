package consumer

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/lease"
)

// costModel gives the simulated duration of a transaction.
type costModel struct{ fixed, perEvent time.Duration }

func (c costModel) of(events int) time.Duration { return c.fixed + time.Duration(events)*c.perEvent }

// drain applies events in transactions whose durations vary by 5%. It returns their total and their longest duration.
func (c costModel) drain(s *sizer, events, payoff int) (total, longest time.Duration) {
	random := rand.New(rand.NewPCG(1, 2))
	for events > 0 {
		n := min(s.next(longSlice, payoff), events)
		took := time.Duration(float64(c.of(n)) * (0.975 + random.Float64()/20))
		s.observe(n, took)
		events -= n
		total += took
		longest = max(longest, took)
	}
	return total, longest
}

func TestSizerKeepsUpWithOrdinaryBatches(t *testing.T) {
	for _, fixed := range []time.Duration{20, 60, 95, 105, 300, 5000} {
		for _, perEvent := range []time.Duration{10 * time.Microsecond, time.Millisecond, 20 * time.Millisecond} {
			c := costModel{fixed * time.Millisecond, perEvent}
			if got, _ := c.drain(newSizer(firstSize, 500, 0), 3000, lonePayoff); got > 2*6*c.of(500) {
				t.Errorf("%v: 3,000 events take %v, and in ordinary batches %v", c, got, 6*c.of(500))
			}
			for _, earlier := range []costModel{{time.Millisecond, time.Microsecond}, {time.Millisecond, time.Second}} {
				s := newSizer(firstSize, 500, 0)
				earlier.drain(s, 3000, lonePayoff)
				if got, _ := c.drain(s, 30_000, lonePayoff); got > 2*60*c.of(500) {
					t.Errorf("%v after %v: 30,000 events take %v, and in ordinary batches %v", c, earlier, got, 60*c.of(500))
				}
			}
		}
	}
}

func TestSizerKeepsTransactionsOfSlowEventsShort(t *testing.T) {
	for _, fixed := range []time.Duration{1, 300} {
		for _, perEvent := range []time.Duration{5, 50, 300, 5000} {
			c := costModel{fixed * time.Millisecond, perEvent * time.Millisecond}
			want := max(longSlice, 2*c.fixed, c.of(2)) * 3 / 2
			if _, got := c.drain(newSizer(1, 500, 0), 3000, 1); got > want {
				t.Errorf("%v: the longest transaction takes %v, want at most %v", c, got, want)
			}
		}
	}
}

func TestSizerForgetsAnOverheadThatHasEnded(t *testing.T) {
	s := newSizer(1, 500, 0)
	costModel{300 * time.Millisecond, 5 * time.Millisecond}.drain(s, 3000, 1)
	recovered := costModel{time.Millisecond, 5 * time.Millisecond}
	recovered.drain(s, 3000, 1)
	if _, got := recovered.drain(s, 3000, 1); got > longSlice*3/2 {
		t.Errorf("the longest transaction takes %v, want about %v", got, longSlice)
	}
}

func TestBatchLimitEndsUnlessTheEventsAreSlow(t *testing.T) {
	const timeout = time.Second
	run := func(c costModel, transactions int) (b batchLimit, timeouts int) {
		b.shrink(2)
		for range transactions {
			if took := c.of(b.events); took > timeout {
				timeouts++
				b.shrink(b.events)
			} else {
				b.grow(took, timeout, 500)
			}
		}
		return b, timeouts
	}
	if b, _ := run(costModel{fixed: 600 * time.Millisecond}, 100); b.events != 0 {
		t.Errorf("with a fixed cost, the limit stays at %d events", b.events)
	}
	if b, timeouts := run(costModel{perEvent: 600 * time.Millisecond}, 1000); b.events != 1 || timeouts > 7 {
		t.Errorf("with slow events: got a limit of %d and %d timeouts, want 1 and at most 7", b.events, timeouts)
	}
}

func TestThrottleReachesItsRateWithSlowTransactions(t *testing.T) {
	w := &Worker{spec: Spec{Rebuild: Rebuild{Throttle: func() int { return 100 }}}}
	l := batchLoop{term: &term{w: w, Term: &lease.Term{Held: t.Context()}}, steadyTook: 500 * time.Millisecond}
	if got := l.throttle(500); got != 50 {
		t.Errorf("a transaction of half a second gets %d events at 100 a second, want 50", got)
	}
}
