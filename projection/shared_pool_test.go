package projection

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// startLimited runs r on a pool of n connections.
func (w *fixture) startLimited(r *Runner, n int) *service.Pool {
	pool, err := service.Open(w.pool, w.pool.Config(), n)
	livetest.Check(w.t, err)
	w.t.Cleanup(pool.Close)
	livetest.Start(w.t, func(ctx context.Context) error { return r.Run(service.WithPool(ctx, pool)) })
	return pool
}

// manyHandlers installs n projections that call handle.
func (w *fixture) manyHandlers(n int, handle func(context.Context) error) (defs []Definition, names []Named) {
	for i := range n {
		p := loggingProjection(fmt.Sprint("many_", i), func(ctx context.Context, _ pgx.Tx, _ Event[added]) error { return handle(ctx) })
		defs, names = append(defs, p), append(names, p)
	}
	w.install(defs...)
	return defs, names
}

// More handlers than there are connections wait for a projection that starts after them. No handler uses up an attempt.
func TestSharedPoolServesAnAwaitedProjection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, size := range map[string]int{"default": 0, "smallest": service.MinConns, "two handlers": 5} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			view := counts("awaited")
			w := newFixture(t, view)
			token := w.append("s", added{1})
			var calls atomic.Int32
			defs, names := w.manyHandlers(9, func(ctx context.Context) error {
				calls.Add(1)
				return NewWaiter(w.pool, WaiterConfig{}).WaitFor(ctx, token, view)
			})
			waiters, awaited := w.runner(Config{Timeout: time.Hour, Attempts: 1, OnFailure: Stop}, defs...), w.runner(Config{}, view)
			run := awaited.Run
			if size == 0 {
				w.start(waiters)
			} else {
				pool := w.startLimited(waiters, size)
				run = func(ctx context.Context) error { return awaited.Run(service.WithPool(ctx, pool)) }
			}
			livetest.Eventually(t, "the handlers wait", func() bool { return calls.Load() >= 9 })
			livetest.Start(t, run)
			w.wait(token, names...)
			for _, n := range names {
				if got := loggedValues(w, n.ConsumerRef().Name); len(got) != 1 {
					t.Errorf("%s applied %v, want one event", n.ConsumerRef(), got)
				}
			}
		})
	}
}

func TestSharedPoolRenewsLeasesWhileFull(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("queued")
	w := newFixture(t, view)
	var running atomic.Int32
	finish := make(chan struct{})
	defer close(finish)
	defs, _ := w.manyHandlers(3, func(context.Context) error {
		running.Add(1)
		<-finish
		return nil
	})
	w.append("s", added{1})
	w.startLimited(w.runner(Config{Timeout: time.Hour, Lease: 3 * time.Second}, append(defs, view)...), service.MinConns)
	livetest.Eventually(t, "a handler runs", func() bool { return running.Load() > 0 })
	livetest.Until(t, w.pool, "all leases are taken", "SELECT bool_and(owner <> '') FROM daybook.segments")
	epochs := queryValue[int](w, "SELECT sum(epoch)::int FROM daybook.segments")
	expiry := queryValue[time.Time](w, "SELECT max(expires_at) FROM daybook.segments")
	livetest.Until(t, w.pool, "all leases are renewed", "SELECT min(expires_at) > $1 AND sum(epoch)::int = $2 FROM daybook.segments", expiry, epochs)
	if n := running.Load(); n != 1 {
		t.Errorf("got %d running handlers on one connection, want 1", n)
	}
}
