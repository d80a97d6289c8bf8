package tenants

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestLargeCommitInABacklogYieldsToANeighbour(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const small, large = 400, 1200
	f := newBehindFixture(t)
	app, _ := f.start(t, daybook.Config{}, func(app *daybook.App) { app.Project(f.journal(1, 1)) })
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")
	rows := func(tenant string) int {
		return livetest.QueryValue[int](t, f.pool, `SELECT count(*)::int FROM readmodels.journal WHERE tenant = $1`, tenant)
	}

	for range 4 {
		enter(acme, t, app, behindEntry{Slow: true}, small/4, 20)
	}
	enter(acme, t, app, behindEntry{Slow: true}, large, 20)
	enter(globex, t, app, behindEntry{}, 1, 1)
	f.drip(t, "the small commits are applied", func() bool { return rows("acme") >= small && rows("globex") == 1 })
	begun := f.slow.Load()
	f.drip(t, "the large commit begins", func() bool { return f.slow.Load() > begun })

	enter(globex, t, app, behindEntry{}, 1, 1)
	f.drip(t, "the neighbour's event is applied", func() bool { return rows("globex") == 2 })
	if got := f.backlogs(t); len(got) != 1 || got[0].Events < large/2 {
		t.Errorf("got the backlogs %+v, want most of the large commit", got)
	}

	close(f.gate)
	livetest.Check(t, apptest.WaitIdle(t, app))
	f.wantJournal(t, healthyTogether)
}
