package e2e_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestPauseThatCannotCarryOverIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App, suffix string) {
		apptest.RegisterOrders(app)
		app.Sagas(refundedOrder(1, "charge", new(atomic.Int64)), apptest.CheckoutSaga("checkout", 1))
		app.Project(apptest.StatusView("status" + suffix))
		app.Schedule(schedule.Job{Name: "report" + suffix, Cron: "0 3 1 1 *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
		handleWith[deliverHook](app, "hook"+suffix, func(context.Context) error { return nil })
	}
	stop := startUntilReplaced(t, apptest.New(t, pool, func(app *daybook.App) { register(app, "") }))
	livetest.Until(t, pool, "the job is scheduled", "SELECT EXISTS (SELECT FROM daybook.schedules)")
	stop()
	for _, name := range []string{"hook", "order.pay", "order.ship", "saga.order.v1.charge", "saga.order.v1.ship"} {
		pauseCommandType(t, pool, name)
	}
	livetest.Check(t, admin.New(pool, "").Pause(t.Context(), "status", 0))
	jobs := scheduleadmin.Admin{DB: pool, Schema: "daybook"}
	plan, err := jobs.Plan(t.Context(), scheduleadmin.Request{Verb: scheduleadmin.Pause, Job: "report"})
	livetest.Check(t, err)
	_, err = jobs.Apply(t.Context(), plan, "ada", "incident")
	livetest.Check(t, err)

	var log livetest.LogBuffer
	app := daybook.New(pool, daybook.Config{Logger: log.Logger(), Accept: []string{"renamed-job:report"}})
	register(app, "_new")
	app.Sagas(refundedOrder(2, "debit", new(atomic.Int64)), saga.Define(saga.Process[chargedOrder]{
		Name: "checkout", Version: 2, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) chargedOrder { return chargedOrder{e.Stream.ID} }),
		Steps: []saga.Step[chargedOrder]{{
			Name: "ship", Pivot: true, Do: saga.Send(func(o chargedOrder) (string, apptest.Ship) { return o.ID, apptest.Ship{} }),
		}},
	}))
	stop = startUntilReplaced(t, app)
	reported := func() string {
		all, err := findingstore.List(t.Context(), pool, "daybook")
		livetest.Check(t, err)
		var subjects []string
		for _, f := range all {
			if f.Code == findingstore.PauseBypassed {
				subjects = append(subjects, f.Subject)
			}
		}
		return strings.Join(subjects, " ")
	}
	livetest.Eventually(t, "the pauses are reported", func() bool { return reported() != "" })
	if got, want := reported(), "hook order.pay report saga.order.v1.charge status"; got != want {
		t.Errorf("got findings for %q, want %q", got, want)
	}
	status, err := overview.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	if !slices.ContainsFunc(status.Problems, func(p overview.Problem) bool {
		return p.Suspicion && strings.Contains(p.Summary, "the pause does not hold")
	}) {
		t.Errorf("status has no suspicion: %+v", status.Problems)
	}
	resumeCommandType(t, pool, "hook")
	if got := reported(); strings.Contains(got, "hook") {
		t.Errorf("got findings for %q after hook was resumed", got)
	}
	stop()
	if text := log.String(); !strings.Contains(text, "version 2 of the saga has no such call") {
		t.Errorf("the start did not log the renamed step:\n%s", text)
	}
}
