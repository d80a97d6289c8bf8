package consumer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/worker/lease"
)

func TestThrottleIsDividedAmongSegments(t *testing.T) {
	for limit, want := range map[int]time.Duration{0: 0, 2: 2000 * time.Second, 400: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			w := &Worker{spec: Spec{Segments: 4, Rebuild: Rebuild{Throttle: func() int { return limit }}}}
			a, began := batchLoop{term: &term{w: w, Term: &lease.Term{Held: t.Context()}}}, time.Now()
			for left := 1001; left > 0; {
				n := a.throttle(left)
				a.chargeThrottle(n)
				left -= n
			}
			if got := time.Since(began); got != want {
				t.Errorf("limit %d: event 1,001 begins after %v, want %v", limit, got, want)
			}
		})
	}
}
