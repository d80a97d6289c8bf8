package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// After a rollback, the old worker repeatedly acquires the lease, fails on the newer event and releases the lease.
func TestOperatorsSeeThatAWorkerNeedsNewerCode(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	for _, segments := range []int{1, 4} {
		t.Run(fmt.Sprint(segments, " segments"), func(t *testing.T) {
			t.Parallel()
			const waiting = "waiting for a process with newer code"
			pool := pgtest.New(t)
			deploy := func(events *eventstore.Catalog, fold projection.Fold[string, tab]) *daybook.App {
				app, view := daybook.New(pool, daybook.Config{Lease: 2 * time.Second}), tabView("tabs", events, fold)
				t.Cleanup(app.Close)
				view.Segments = segments
				app.Project(view)
				return apptest.Start(t, app)
			}
			var problem overview.Problem
			var shown []admin.Status
			read := func() bool {
				r, err := overview.Read(t.Context(), pool, "daybook")
				livetest.Check(t, err)
				shown, err = admin.New(pool, "").Show(t.Context(), "tabs")
				livetest.Check(t, err)
				problem = overview.Problem{}
				if i := slices.IndexFunc(r.Problems, func(p overview.Problem) bool { return strings.Contains(p.Summary, "newer code") }); i >= 0 {
					problem = r.Problems[i]
				}
				return problem.Summary != ""
			}
			state := func() string { return fmt.Sprintf("%+v; %+v", problem, shown) }
			takeovers := func() int {
				return livetest.QueryValue[int](t, pool, "SELECT coalesce(max(epoch), 0) FROM daybook.segments WHERE owner LIKE 'waiting%'")
			}

			old := deploy(oldTabEvents, tabFold[chargedV1]())
			appendTab(t, old.Store(), "1", encodeTab(t, newTabEvents, charged{1}))
			livetest.Eventually(t, "status names the cause", read, state)
			seen, first := time.Now(), takeovers()
			livetest.Eventually(t, "the worker has tried again", func() bool { return takeovers() > first }, state)
			waited := time.Since(seen)
			livetest.Eventually(t, "both reports name the cause", func() bool { return read() && shown[0].State == "no worker" }, state)
			if problem.Age < waited/2 || shown[0].Reason != waiting {
				t.Errorf("after %v: %s", waited, state())
			}
			apptest.WantPending(t, old, waiting)

			deploy(newTabEvents, tabFold[charged]())
			livetest.Until(t, pool, "the view has the event", "SELECT count(*) = 1 FROM readmodels.tabs")
			if read() || shown[0].Reason == waiting {
				t.Errorf("after the deployment: %s", state())
			}
		})
	}
}
