package tenants

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// If the tenant's later event overtook its backlog, the watermark would close the windows and the rest would be late.
func TestWindowCountsEveryEventOfABacklog(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const burst = 1200
	f := newBehindFixture(t)
	counts := window.New(window.Config[int]{
		Name: "counts", Version: 1, Events: behindEvents, Windows: window.Tumbling(time.Minute), Late: window.Freeze,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[behindEntry]) (string, time.Time) {
				return "all", meterStart.Add(time.Duration(e.Position.Ordinal()) * time.Second)
			},
			func(n int, e projection.Event[behindEntry]) (int, error) {
				return n + 1, f.pass(t.Context(), e.Payload)
			})},
	})
	app, _ := f.start(t, daybook.Config{}, func(app *daybook.App) { app.Project(counts) })
	acme := apptest.AddTenant(t, app, "acme")
	globex := apptest.AddTenant(t, app, "globex")

	enter(acme, t, app, behindEntry{Slow: true}, burst, 20)
	f.drip(t, "the import begins", func() bool { return f.slow.Load() >= 40 })
	enter(globex, t, app, behindEntry{}, 1, 1)
	f.drip(t, "the importing tenant gets a backlog", func() bool { return len(f.backlogs(t)) > 0 })
	last := enter(acme, t, app, behindEntry{}, 1, 1)
	close(f.gate)

	rows, _, err := counts.Find(acme, f.pool, projection.Query{}, projection.AtLeast(last), projection.Within(livetest.Timeout))
	livetest.Check(t, err)
	total := 0
	for _, row := range rows {
		total += row.Value
	}
	if total != burst+1 {
		t.Errorf("the windows count %d events, want %d", total, burst+1)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
}
