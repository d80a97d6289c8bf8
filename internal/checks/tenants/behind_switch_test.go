package tenants

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestVersionSwitchesWhileABacklogDrains(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const pace = 20 * time.Millisecond
	const burst = int(livetest.Timeout/pace) + 1200 // it outlasts the wait for the switch
	f := newBehindFixture(t)
	journal := f.journal(1, 1)
	app, stop := f.start(t, daybook.Config{}, func(app *daybook.App) { app.Project(journal) })
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")
	enter(acme, t, app, behindEntry{Slow: true}, burst, 20)
	f.drip(t, "the import begins", func() bool { return f.slow.Load() >= 40 })
	enter(globex, t, app, behindEntry{}, 1, 1)
	f.drip(t, "the importing tenant gets a backlog", func() bool { return len(f.backlogs(t)) > 0 })

	livetest.Start(t, func(ctx context.Context) error {
		for tick := time.Tick(pace); ctx.Err() == nil; <-tick {
			select {
			case f.gate <- struct{}{}:
			default:
			}
		}
		return nil
	})
	fast := newFastFixture(f)
	f.start(t, daybook.Config{}, func(app *daybook.App) { app.Project(fast.journal(2, 1)) })
	livetest.Until(t, f.pool, "version 2 takes over", `SELECT bool_or(version = 2) FROM daybook.projection_versions WHERE role = 'active'`)
	stop()
	livetest.Until(t, f.pool, "version 2 catches up", `SELECT count(*) = 0 FROM daybook.parked WHERE version = 2`)
	livetest.Exec(t, f.pool, `DELETE FROM daybook.parked WHERE version = 1`)
	f.wantJournal(t, healthyTogether)
}

// newFastFixture shares the store of f. No event is slow in its handlers.
func newFastFixture(f *behindFixture) *behindFixture {
	fast := &behindFixture{pool: f.pool, gate: make(chan struct{})}
	close(fast.gate)
	return fast
}
