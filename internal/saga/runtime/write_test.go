package runtime

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// Timers with a spread get deterministic due times that are distributed evenly over the window.
func TestTimersAreSpread(t *testing.T) {
	t.Parallel()
	const instances, window = 1_000, time.Hour
	dueTimes := func() []time.Duration {
		tn := &txn{Saga: &Saga{name: "herd", timers: new(timers.Runner)}}
		for n := range instances {
			tn.changed = append(tn.changed, &instance{
				Row:    store.Row{Header: flow.Instance{Ref: flow.Ref{Saga: "herd", Key: fmt.Sprint(n), Run: 1}}},
				timers: map[string]*pendingTimer{"due": {Timer: flow.Timer{Name: "due", After: time.Minute, Spread: window}}},
			})
		}
		var b pgx.Batch
		tn.writeTimers(&b)
		return b.QueuedQueries[0].Arguments[3].([]time.Duration)
	}
	set := dueTimes()
	quarters := [4]int{}
	for n, after := range dueTimes() {
		if after < time.Minute || after >= time.Minute+window {
			t.Fatalf("a timer is due after %v, outside its window", after)
		}
		if after != set[n] {
			t.Errorf("timer %d is due after %v, but after %v in the first run", n, after, set[n])
		}
		quarters[(after-time.Minute)/(window/4)]++
	}
	for _, n := range quarters {
		if n < instances/5 {
			t.Errorf("got %v timers per quarter of the window, want an even spread", quarters)
		}
	}
}
