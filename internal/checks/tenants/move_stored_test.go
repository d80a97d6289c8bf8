package tenants

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// The subtests run in order, on the same databases. None of them calls Move to end a move.
func TestStoredMovesEndUnattended(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	linked, link := shardsLinked(t, pools["s2"])
	var gate atomic.Pointer[context.Context] // the target's view waits for its end, and the move for that view
	hold := func(t *testing.T) (release func()) {
		held, release := context.WithCancel(t.Context())
		gate.Store(&held)
		return release
	}
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.View[string, bool]{Name: "placed", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, bool]{
			projection.On(projection.ByStream, func(bool, projection.Event[apptest.Placed]) bool {
				if held := gate.Load(); held != nil && app.Shard() == "s2" {
					<-(*held).Done()
				}
				return true
			})}})
	}
	s, _ := moveStart(t, shardsPools{"s1": pools["s1"], "s2": linked}, moveConfig(t), register)
	directory := &placement.Cluster{Pools: pools, Schema: "daybook"}
	add := func(t *testing.T, tenant string) {
		livetest.Check(t, s.Add(ctx, tenant, "s1"))
		livetest.Check(t, shardsPlace(ctx, s, tenant, "1"))
	}
	await := func(t *testing.T, tenant, what string, reached func(placement.Move) bool) (m placement.Move) {
		t.Helper()
		livetest.Eventually(t, what, func() bool {
			m, _ = directory.LatestMove(ctx, tenant)
			return reached(m)
		}, func() string { return fmt.Sprintf("%+v", m) })
		return m
	}
	wantResult := func(t *testing.T, tenant string, want placement.Result) placement.Move {
		t.Helper()
		m := await(t, tenant, "the move ends", placement.Move.Ended)
		if m.Result != want {
			t.Fatalf("got %+v, want the result %s", m, want)
		}
		livetest.Check(t, shardsPlace(ctx, s, tenant, "after"))
		return m
	}
	start := func(t *testing.T, tenant string) {
		_, err := directory.RequestMove(ctx, placement.Request{Tenant: tenant, To: "s2"})
		livetest.Check(t, err)
	}
	awaitCopy := func(t *testing.T, tenant string) {
		livetest.Until(t, pools["s2"], "the target has a copy", `SELECT count(*) > 0 FROM daybook.events WHERE tenant = $1`, tenant)
	}
	wantNoCopy := func(t *testing.T, tenant string) {
		if found := deletionDump(t, pools["s2"], tenant+"/"); len(found) > 0 {
			t.Errorf("the target keeps %v", found)
		}
	}
	problems := func(t *testing.T) string {
		r, err := overview.Read(ctx, pools["s1"], "")
		livetest.Check(t, err)
		return fmt.Sprint(r.Problems)
	}

	t.Run("no deletion during the copy, and a cancel while the target is down", func(t *testing.T) {
		add(t, "gone")
		tenants := s.Apps()["s1"].Tenants()
		livetest.Check(t, tenants.Suspend(ctx, "gone", "ops", "test"))
		release := hold(t)
		start(t, "gone")
		awaitCopy(t, "gone")
		_, err := tenants.Delete(ctx, "gone", "ops", "test")
		wantIs(t, err, eventstore.ErrTenantMoved)
		link.refuse()
		release()
		await(t, "gone", "the outage is stored", func(m placement.Move) bool { return m.Obstacle != "" && !m.Cancel })
		livetest.Exec(t, pools["s1"], `UPDATE daybook.tenant_moves SET paused = '2 minutes' WHERE tenant = 'gone'`) // as after a kill in the pause
		_, _, err = directory.CancelMove(ctx, "gone", "", "")
		livetest.Check(t, err)
		back := await(t, "gone", "only the copy remains", func(m placement.Move) bool { return m.Phase == placement.Discarding && m.Worker == "" })
		if back.State() != "cancelling" {
			t.Errorf("got the state %q, want cancelling", back.State())
		}
		_, err = tenants.Delete(ctx, "gone", "ops", "test")
		apptest.WantError(t, err, "daybook tenant move gone --cancel")
		livetest.Check(t, tenants.Resume(ctx, "gone", "ops", "test"))
		link.restore()
		if m := wantResult(t, "gone", placement.Cancelled); m.Paused < 2*time.Minute {
			t.Errorf("the move reports a pause of %v, want the two minutes that the source has counted", m.Paused)
		}
		wantNoCopy(t, "gone")
		livetest.Check(t, tenants.Suspend(ctx, "gone", "ops", "test"))
		_, err = tenants.Delete(ctx, "gone", "ops", "test")
		livetest.Check(t, err)
	})
	t.Run("the end of Move's context cancels it", func(t *testing.T) {
		add(t, "brief")
		release := hold(t)
		moving, stop := context.WithCancel(ctx)
		result := make(chan error, 1)
		go func() { result <- s.Move(moving, "brief", "s2") }()
		awaitCopy(t, "brief")
		stop()
		wantIs(t, <-result, context.Canceled)
		shardsWantOn(t, s, "brief", pools["s1"])
		release()
		wantResult(t, "brief", placement.Cancelled)
		wantNoCopy(t, "brief")
	})
	t.Run("a move that cannot succeed goes back", func(t *testing.T) {
		add(t, "bad")
		defer moveFail(t, pools["s2"], "events", "tenant = 'bad' AND type NOT LIKE 'daybook%'")()
		start(t, "bad")
		if m := wantResult(t, "bad", placement.Failed); !strings.Contains(m.Error, "broken") {
			t.Errorf("got the error %q, want its cause", m.Error)
		}
		if got := problems(t); !strings.Contains(got, "The move of tenant bad from shard s1 to s2 has failed") {
			t.Errorf("got the problems %s", got)
		}
		livetest.Exec(t, pools["s1"], `UPDATE daybook.placements SET ended_at = ended_at - interval '1 day', lease_until = now() - interval '1 day' WHERE tenant = 'bad'`)
		await(t, "bad", "the error expires", func(m placement.Move) bool { return m.Error == "" })
		if got := problems(t); strings.Contains(got, "The move") {
			t.Errorf("got the problems %s", got)
		}
	})
	t.Run("a worker finishes a move that release 0.3 has left", func(t *testing.T) {
		add(t, "old")
		// Migration 71 leaves such a move like this.
		const beginSQL = `
UPDATE daybook.placements m SET target = 's2', mover = ` + tenantsql.NextNumberSQL + `, source = 's1', destination = 's2', phase = 'checking',
       requested_at = now(), progressed_at = now(), lease_until = now() WHERE tenant = 'old' RETURNING mover`
		livetest.Check(t, pgx.BeginFunc(ctx, pools["s1"], func(tx pgx.Tx) error {
			claim := tenantsql.Claim{Schema: "daybook", Tenant: "old", Number: livetest.QueryValue[int64](t, tx, beginSQL)}
			return claim.Take(ctx, tx)
		}))
		wantResult(t, "old", placement.Moved)
		shardsWantOn(t, s, "old", linked)
	})
	t.Run("an overdue pause ends without a move", func(t *testing.T) {
		livetest.Exec(t, pools["s2"], `UPDATE daybook.tenants SET state = 'leaving' WHERE name = 'old';
UPDATE daybook.tenant_moves SET pause_ends = now() - interval '1 minute' WHERE tenant = 'old'`)
		livetest.Until(t, pools["s2"], "the tenant reopens", `SELECT state = 'active' FROM daybook.tenants WHERE name = 'old'`)
	})
	t.Run("a cancel interrupts a running move, and a shutdown hands one over", func(t *testing.T) {
		livetest.Check(t, s.Add(ctx, "between", "s1"))
		repair := moveFail(t, pools["s2"], "tenants", "name = 'between' AND state = 'active'")
		apptest.WantError(t, s.Move(ctx, "between", "s2"), "the workers finish the move")
		views := admin.New(pools["s2"], "daybook")
		livetest.Check(t, views.Pause(ctx, "placed", 0))
		for _, tenant := range []string{"undone", "handed"} {
			add(t, tenant)
			start(t, tenant)
		}
		for _, tenant := range []string{"undone", "handed"} {
			await(t, tenant, "the move waits for the view", func(m placement.Move) bool { return strings.Contains(m.Waiting, "placed") })
		}
		// Both places are taken, but a tenant that nobody serves does not wait for one.
		repair()
		livetest.Until(t, pools["s2"], "the target serves the tenant", `SELECT state = 'active' FROM daybook.tenants WHERE name = 'between'`)

		_, _, err := directory.CancelMove(ctx, "undone", "", "")
		livetest.Check(t, err)
		wantResult(t, "undone", placement.Cancelled)
		s.Close()
		if m, err := directory.LatestMove(ctx, "handed"); err != nil || m.Unattended < 0 || m.Cancel || m.Ended() {
			t.Fatalf("got %+v, %v, want a move that another process can take at once", m, err)
		}
		livetest.Check(t, views.Resume(ctx, "placed", 0))
		s = daybook.NewShards(pools, moveConfig(t), register)
		livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
		wantResult(t, "handed", placement.Moved)
	})
}
