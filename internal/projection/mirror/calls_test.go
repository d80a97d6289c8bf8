package mirror_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestRejectedRowsCostAFewCallsEach(t *testing.T) {
	testscale.Long(t)
	const rows, bad, callsEach = 1000, 100, 9
	for _, name := range []string{"changes", "copy"} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			// After three calls alone, a row is known as rejected. Its further attempts depend on the time, and do not count.
			var calls, retries atomic.Int64
			known := map[string]int{}
			s.index.Before(func(ctx context.Context, changes batch) error {
				if len(changes) == 1 {
					known[changes[0].Key]++
				}
				if known[changes[0].Key] > 3 {
					retries.Add(1)
				} else {
					calls.Add(1)
				}
				return rejectBadTitles(ctx, changes)
			})
			fill := func() { s.insert(rows, "CASE WHEN n % 10 = 3 THEN 'bad' ELSE 'Tides' END") }
			if name == "copy" {
				s.check(s.build(books(1)).Migrate(s.ctx))
				fill()
				s.start(books(1))
			} else {
				s.start(books(1))
				s.converge(books(1), 0)
				fill()
			}
			livetest.Eventually(t, "the good rows arrive", func() bool { return len(s.index.Rows("")) == rows-bad })
			t.Logf("%d calls, and %d retries", calls.Load(), retries.Load())
			if calls.Load() > callsEach*bad {
				t.Errorf("%d rejected rows have cost %d calls, want at most %d each", bad, calls.Load(), callsEach)
			}
		})
	}
}
