package timers_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// Slow claims make a runner look only at the timers that have just become due. A custom clock can jump further.
func TestSlowClaimsFindTimersAfterTheClockJumps(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	setMany(t, pool, queue, "t", 1, "'2030-01-01 00:10Z'::timestamptz")
	clock := &fakeClock{now: epoch}
	var claims, foundBy atomic.Int32
	slow := pgsql.Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		if claims.Add(1) == 1 {
			clock.step(time.Hour) // the first claim has already read the clock
		}
		time.Sleep(100 * time.Millisecond) // simulates a slow database
		return pool.SendBatch(ctx, b)
	})
	cfg := timers.Config{Poll: 10 * time.Millisecond, Clock: clock.time, Probe: func(point string) {
		if point == timers.ProbeClaimed {
			foundBy.Store(claims.Load())
		}
	}}
	startRunner(t, slow, cfg, func(_ context.Context, due []timers.Timer) error { return finish(pool, due...) })
	livetest.Until(t, pool, "the timer fires", "SELECT NOT EXISTS (SELECT FROM daybook.timers)")
	if n := foundBy.Load(); n != 2 {
		t.Errorf("claim %d found the timer, want the second", n)
	}
}
