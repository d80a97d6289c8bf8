package tenants

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// The backlog grows on a machine of any speed: the test appends three events for each that it lets the handler apply, and
// each applied event moves the worker's clock.
func TestStatusFollowsAGrowingBacklog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newBehindFixture(t)
	clock := func() time.Time { return time.Now().Add(time.Duration(f.slow.Load()) * time.Second) }
	app, _ := f.start(t, daybook.Config{Projections: projection.Config{Clock: clock}}, func(app *daybook.App) { app.Project(f.journal(1, 1)) })
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")
	var attention []overview.Problem
	warns := func() bool {
		reading, err := overview.Read(t.Context(), f.pool, "daybook")
		livetest.Check(t, err)
		attention = reading.Problems
		return slices.ContainsFunc(attention, func(p overview.Problem) bool {
			return p.Suspicion && p.Subject.Tenant == "acme" && strings.Contains(p.Summary, "has been growing")
		})
	}

	enter(acme, t, app, behindEntry{Slow: true}, 1200, 5)
	enter(globex, t, app, behindEntry{}, 1, 1)
	f.drip(t, "acme is set aside", func() bool { return len(f.backlogs(t)) > 0 })
	if warns() {
		t.Fatalf("a new backlog is a warning: %+v", attention)
	}

	livetest.Eventually(t, "the status warns of the growth", func() bool {
		enter(acme, t, app, behindEntry{Slow: true}, 30, 5)
		applied := f.slow.Load() + 10
		f.drip(t, "ten more events are applied", func() bool { return f.slow.Load() >= applied })
		return warns()
	}, func() string { return fmt.Sprintf("%+v", attention) })

	close(f.gate)
	livetest.Check(t, apptest.WaitIdle(t, app))
	if warns() {
		t.Errorf("the warning outlasts the backlog: %+v", attention)
	}
	f.wantJournal(t, healthyTogether)
}
