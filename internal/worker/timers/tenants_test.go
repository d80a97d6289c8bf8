package timers_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestTenantsShareARunner(t *testing.T) {
	t.Parallel()
	const burst = 2000
	pool := newPool(t)
	execute(t, pool, `SELECT daybook.enable_tenants()`)
	execute(t, pool, `INSERT INTO daybook.tenants (name, state, secret)
VALUES ('busy', 'active', ''), ('draining', 'draining', ''), ('quiet', 'active', ''), ('suspended', 'suspended', '')`)
	execute(t, pool, `INSERT INTO daybook.timers (queue, name, tenant, due_at, visible_at)
SELECT $1, n::text, 'busy', now() - interval '1 hour', now() - interval '1 hour' FROM generate_series(1, $2::int) n`, queue, burst)
	for _, tenant := range []string{"draining", "quiet", "suspended"} {
		set(t, pool, nil, timers.Setting{Name: tenant, Tenant: tenant})
	}
	plan := explain(t, pool, "(ANALYZE)", timers.RotateSQL(schema), queue, nil, 2, 32, "A", time.Minute, "")
	if n := rowsScanned(t, plan, "timers_tenant"); n > 10 {
		t.Errorf("a rotation read %d timers, want at most 10:\n%s", n, plan)
	}

	var mu sync.Mutex
	var order []string
	fired := func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(order)
	}
	runner, err := timers.NewRunner(timers.Config{Queue: queue, Batch: 100, Workers: 1, Poll: 20 * time.Millisecond}, func(_ context.Context, due []timers.Timer) error {
		mu.Lock()
		defer mu.Unlock()
		for _, timer := range due {
			order = append(order, timer.Tenant)
		}
		return finish(pool, due...)
	})
	livetest.Check(t, err)
	livetest.Start(t, func(ctx context.Context) error { return runner.Run(ctx, pool) })
	livetest.Until(t, pool, "only the parked timer is left", `SELECT bool_and(visible_at > now() + interval '100 years') FROM daybook.timers`)
	got := fired()
	if n := slices.Index(got, "quiet"); n < 0 || n > burst/4 {
		t.Errorf("the quiet tenant's timer fired as number %d, want it early among the %d of the burst", n, burst)
	}
	if !slices.Contains(got, "draining") || slices.Contains(got, "suspended") {
		t.Error("want the timer of the draining tenant to fire, and that of the suspended one to wait")
	}
	execute(t, pool, `UPDATE daybook.tenants SET state = 'active' WHERE name = 'suspended'`)
	livetest.Eventually(t, "the resumed tenant's timer fires", func() bool { return slices.Contains(fired(), "suspended") })
}
