package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func TestOneOffJobRetriesVersionSwitchAndRollsBack(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	pool, next := pgtest.New(t), reshapedStatus(func() {})
	job := func(p projection.Definition) error {
		app := daybook.New(pool, daybook.Config{Projections: projection.Config{Lease: time.Second}})
		app.Project(p)
		livetest.Check(t, app.Migrate(t.Context()))
		return app.Run(t.Context(), func(context.Context) error { return apptest.WaitIdle(t, app) })
	}
	livetest.Check(t, job(apptest.OrderStatus))
	livetest.Exec(t, pool, "CREATE VIEW report AS SELECT status FROM readmodels.order_status")
	for range 2 {
		apptest.WantError(t, job(next), "report depends on")
	}
	livetest.Exec(t, pool, "DROP VIEW report")
	for _, p := range []projection.Definition{next, apptest.OrderStatus} {
		livetest.Check(t, job(p))
		if got := livetest.QueryValue[int](t, pool, "SELECT version FROM daybook.projection_versions WHERE role = 'active'"); got != p.ConsumerRef().Version {
			t.Errorf("version %d is active after the job of %s", got, p.ConsumerRef())
		}
	}
}
