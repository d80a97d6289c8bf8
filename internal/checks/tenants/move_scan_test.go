package tenants

import (
	"context"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// A move waits only for active versions. The new versions of the source hold the tenant's rows in memory until it has left.
func TestMoveDuringAScanLeavesTheRowsOnTheTargetOnly(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	names := []string{"first", "second", "third"}
	start, middle := apptest.NewGate(t, 1), apptest.NewGate(t, 45)
	gated := projection.On(projection.ByStream, func(o apptest.Order, e projection.Event[apptest.Placed]) apptest.Order {
		if e.Metadata.Tenant == "zeta" { // only the source has it
			start.Pass(e.Position)
			middle.Pass(e.Position)
		}
		o.Cents += e.Payload.Cents
		return o
	})
	register := func(newest int) func(*daybook.App) {
		return func(app *daybook.App) {
			apptest.RegisterOrders(app)
			for _, name := range names {
				view := apptest.StatusView(name)
				if app.Project(view); newest == 2 {
					view = apptest.StatusView(name)
					view.Version, view.CompatibleWith = 2, 1
					view.Folds[0] = gated
					app.Project(view)
				}
			}
		}
	}
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	old := shardsNew(t, pools, register(1))
	livetest.Check(t, old.Migrate(t.Context()))
	for _, tenant := range []string{"acme", "zeta"} {
		livetest.Check(t, old.Add(t.Context(), tenant, "s1"))
	}
	for n := range 60 {
		livetest.Check(t, shardsPlace(t.Context(), old, []string{"acme", "zeta"}[n%2], fmt.Sprint(n/2)))
	}
	old.Close()

	cfg := moveConfig(t)
	cfg.Projections = projection.Config{BatchSize: 5, Timeout: 2 * livetest.Timeout}
	s := daybook.NewShards(pools, cfg, register(2))
	t.Cleanup(s.Close)
	livetest.Check(t, s.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	start.Await(t, 3)
	start.Open()
	middle.Await(t, 3)
	moved := make(chan error, 1)
	go func() { moved <- s.Move(t.Context(), "acme", "s2") }()
	livetest.Until(t, pools["s2"], "the events arrive", "SELECT count(*) >= 30 FROM daybook.events")
	livetest.Until(t, pools["s1"], "the events leave", "SELECT count(*) = 0 FROM daybook.events WHERE tenant = 'acme' AND type = 'order.placed'")
	middle.Open()
	livetest.Check(t, <-moved)
	for shard, want := range map[string]string{"s1": "zeta 30 15000", "s2": "acme 30 15000"} {
		for _, name := range names {
			var got string
			livetest.Eventually(t, name+" has "+want+" on "+shard, func() bool {
				got = livetest.QueryValue[string](t, pools[shard], `SELECT coalesce(string_agg(total, ', '), '')
					FROM (SELECT concat_ws(' ', tenant, count(*), sum(cents)) AS total FROM readmodels.`+name+`_v2 GROUP BY tenant) t`)
				return got == want
			}, func() string { return got })
		}
	}
}
