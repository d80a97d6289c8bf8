package tenants

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The worker of version 1 has just stopped, so old code reads that version until its heartbeat expires.
func TestMoveWaitsForTheVersionThatOldCodeReads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	old := shardsNew(t, pools, withStatusViews(1))
	livetest.Check(t, old.Migrate(t.Context()))
	old.Close()
	s, acme := moveStart(t, pools, moveConfig(t), withStatusViews(2))
	awaitRetirement(t, pools)
	const heartbeatSQL = `UPDATE daybook.projection_versions SET seen_until = now() + $1::text::interval WHERE version = 1`
	livetest.Exec(t, pools["s2"], heartbeatSQL, "1 hour")
	livetest.Check(t, shardsPlace(acme, s, "acme", "1"))

	moved := make(chan error, 1)
	go func() { moved <- s.Move(acme, "acme", "s2") }()
	livetest.Until(t, pools["s2"], "version 2 has the order", `SELECT count(*) = 1 FROM readmodels.status_v2`)
	livetest.Until(t, pools["s1"], "the move stands still or ends", `
SELECT target IS NULL OR phase = 'catching up' AND waiting LIKE '%projection status%' AND progressed_at < now() - interval '2 s' FROM daybook.placements`)
	shardsWantOn(t, s, "acme", pools["s1"])

	livetest.Exec(t, pools["s2"], heartbeatSQL, "0")
	livetest.Check(t, <-moved)
	if got, err := apptest.StatusView("status").Get(acme, pools["s2"], "1"); err != nil || got.Cents != 500 {
		t.Errorf("old code reads %+v, %v on the target, want the order", got, err)
	}
}

func TestMoveFillsRetiredVersionsThatStillRun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	old := shardsNew(t, pools, withStatusViews(1))
	livetest.Check(t, old.Migrate(t.Context()))
	old.Close()
	s, acme := moveStart(t, pools, moveConfig(t), withStatusViews(1, 2))
	awaitRetirement(t, pools)
	livetest.Check(t, shardsPlace(acme, s, "acme", "1"))
	livetest.Check(t, s.Move(acme, "acme", "s2"))
	for _, table := range []string{"status_v1", "inline_v1"} {
		if n := livetest.QueryValue[int](t, pools["s2"], "SELECT count(*) FROM readmodels."+table); n != 1 {
			t.Errorf("%s has %d rows on the target, want 1", table, n)
		}
	}
}

// withStatusViews registers versions of the view "status", and of its inline twin.
func withStatusViews(versions ...int) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterOrders(app)
		for _, name := range []string{"status", "inline"} {
			for _, version := range versions {
				view := apptest.StatusView(name)
				view.Version, view.CompatibleWith = version, version-1
				view.Inline = name == "inline"
				app.Project(view)
			}
		}
	}
}

func awaitRetirement(t *testing.T, pools shardsPools) {
	t.Helper()
	for _, pool := range pools {
		livetest.Until(t, pool, "version 1 retires", `SELECT bool_and(role = 'retired') FROM daybook.projection_versions WHERE version = 1`)
	}
}
