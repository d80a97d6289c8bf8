package overview_test

import (
	"context"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestReadingsOfALockShareOneExtraConnection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newSystem(t)
	pool, conns := apptest.CountConns(t, s.reader)
	only, err := pool.Acquire(t.Context())
	livetest.Check(t, err)
	defer only.Release()
	s.hold("psql", "LOCK events")

	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	var monitor overview.Monitor
	var readers sync.WaitGroup
	for range 8 {
		readers.Go(func() {
			if r, _ := monitor.Read(ctx, pool, ""); r.HeldUp() {
				cancel() // the others wait for the pool
			}
		})
	}
	readers.Wait()
	if ctx.Err() != context.Canceled {
		t.Error("no reading has found the lock")
	}
	if open, peak := conns.Add(0); open != 1 || peak != 2 {
		t.Errorf("%d connections at the peak and %d afterwards, want 2 and 1", peak, open)
	}
}
