package main

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestFailedJobIsRunAgainPausedAndRemoved(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	check := commandChecker(t, pgtest.URL(pool))
	expect := func(code int, want, line string) string {
		t.Helper()
		return check(code, want, strings.Fields(line)...)
	}
	expect(0, "no schedules", "schedule list")

	var repaired atomic.Bool
	app := daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns, Schedules: schedule.Config{Poll: 50 * time.Millisecond}})
	t.Cleanup(app.Close)
	app.Schedule(schedule.Job{Name: "report", Cron: "0 0 29 2 *", Missed: schedule.Once, Attempts: 1, Run: func(ctx context.Context, f schedule.Firing) error {
		stream := eventstore.NewStreamID("report", f.Slot.Format("20060102150405"))
		if _, err := app.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, eventstore.EventData{Type: "report.begun"})); err != nil || repaired.Load() {
			return err
		}
		return errors.New("the \x1bdisk is full")
	}})
	livetest.Check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Until(t, pool, "the job is registered", "SELECT EXISTS (SELECT FROM daybook.schedules)")
	livetest.Exec(t, pool, "UPDATE daybook.schedules SET next_slot = date_trunc('second', now()) - interval '1 hour'; UPDATE daybook.timers SET due_at = now(), visible_at = now()")
	livetest.Until(t, pool, "the run has failed", "SELECT EXISTS (SELECT FROM daybook.schedule_firings WHERE state = 'failed')")
	slot := formatSlot(livetest.QueryValue[time.Time](t, pool, "SELECT slot FROM daybook.schedule_firings").UTC())
	expect(0, "`daybook schedule run report --reason WHY`", "status")
	expect(0, slot+"  failed", "schedules")

	expect(1, reasonMissing, "schedule run report")
	expect(1, "is not a time", "schedule run report --reason r --slot yesterday")
	expect(1, "cannot be combined", "schedule run report --reason r --extra --slot "+slot)
	expect(exitRefused, "it has no run for 2020-01-01T00:00:00Z", "schedule run report --reason r --slot 2020-01-01T00:00:00Z")
	expect(exitRefused, "the job has no tenants", "schedule run report --reason r --tenant acme")
	for _, line := range []string{"list", "show", "run --reason r", "pause --reason r", "resume --reason r", "remove --reason r"} {
		expect(exitRefused, `no job "reprot"; known jobs: report`, "schedule "+line+" reprot")
	}
	expect(exitPlanFailed, "1 of 1 run did not succeed", "schedule run report --reason early --wait")
	expect(0, "the �disk is full", "schedule show report")

	livetest.Exec(t, pool, "UPDATE daybook.outcome_turn SET turn = 2, since = now()")
	expect(exitRefused, "idempotency keys may have expired", "schedule run report --reason r")
	expect(0, "nothing was changed", "schedule run report --dry-run")
	repaired.Store(true)
	expect(0, "The failed run for "+slot+" starts again", "schedule run report --reason repaired --actor ada --wait --yes")
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events WHERE type = 'report.begun'"); n != 1 {
		t.Errorf("got %d events from three attempts at one slot, want 1", n)
	}
	expect(0, "none failed on the last run", "status --fail-on schedule_failed,schedule_late,work_failing")
	expect(exitRefused, "only a failed run can be repeated", "schedule run report --reason r --slot "+slot)

	expect(0, "No further run starts", "schedule pause report --reason audit --actor ada")
	livetest.Exec(t, pool, "UPDATE daybook.schedules SET held_slot = now() - interval '1 day'")
	wantContains(t, expect(0, "1, 1 paused, none late", "status --fail-on schedule_late"), "Schedule report was paused", "by ada", "`daybook schedule resume report --reason WHY`")
	expect(0, "An extra run starts, with the current time as its slot. The pause stays in force.", "schedule run report --reason trial --wait")
	var d jobDetail
	livetest.Check(t, json.Unmarshal([]byte(expect(0, "", "schedule show report -o json")), &d))
	if len(d.Runs) != 2 || d.Runs[1].Attempts != 3 || len(d.Pauses) != 1 || d.Pauses[0].Reason != "audit" || len(d.Actions) != 4 || d.Actions[2].Actor != "ada" {
		t.Errorf("got %+v, want two runs, the pause and four actions", d)
	}

	expect(exitRefused, "a running process still defines it", "schedule remove report --reason r --yes")
	stop()
	app.Close()
	livetest.Exec(t, pool, "UPDATE daybook.processes SET stopped = true") // a slow machine can miss the last report
	expect(exitRefused, "no running process defines the job", "schedule run report --reason r")
	expect(exitRefused, "give --yes", "schedule remove report --reason r")
	expect(0, "The schedule is deleted", "schedule remove report --reason obsolete --yes")
	left := livetest.QueryColumn[string](t, pool, `SELECT job FROM daybook.schedules UNION ALL SELECT job FROM daybook.schedule_firings
		UNION ALL SELECT job FROM daybook.paused_jobs UNION ALL SELECT name FROM daybook.timers`)
	if len(left) > 0 {
		t.Errorf("got rows %q after the removal, want none", left)
	}
	wantContains(t, expect(0, "has no schedule any more", "schedule show report"), "obsolete")
}

func TestScheduleActionsOnTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.NewWithTenants(t, pool, func(*daybook.App) {})
	livetest.Check(t, app.Migrate(t.Context()))
	for _, name := range []string{"acme", "bolt", "core", "dune"} {
		apptest.AddTenant(t, app, name)
	}
	check := commandChecker(t, pgtest.URL(pool))
	expect := func(code int, want, line string) string {
		t.Helper()
		return check(code, want, strings.Fields(line)...)
	}
	expect(0, "", "tenant suspend core --reason unpaid")
	livetest.Exec(t, pool, `
		INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
		SELECT 'bill', t, '0 0 * * *', 'UTC', 'once', 'forbid', '0', now() + interval '1 day', now() - interval '1 hour' * (t IN ('', 'gone'))::int
		  FROM unnest('{"",acme,bolt,core,dune,gone}'::text[]) t;
		INSERT INTO daybook.schedule_firings (job, tenant, slot, state, attempt, ended_at)
		SELECT 'bill', t, '2026-01-01Z'::timestamptz, 'failed', 1, now() FROM unnest('{acme,bolt,core,dune}'::text[]) t
		UNION ALL SELECT 'bill', 'dune', '2026-01-02Z', 'done', 1, now()`)

	var page schedulePage
	livetest.Check(t, json.Unmarshal([]byte(expect(0, "", "schedule list --limit 3 -o json")), &page))
	if out := expect(0, "tenant suspended", "schedule list --after "+page.Next); len(page.Schedules) != 3 || strings.Contains(out, "bolt") {
		t.Errorf("got %+v and then %q, want two pages", page, out)
	}
	expect(exitRefused, "known tenants: acme", "schedule list --tenant acne")
	expect(exitRefused, "the tenant is suspended", "schedule run bill --tenant core --reason r")
	expect(exitRefused, "give --yes", "schedule run bill --reason r")
	expect(0, "The failed runs of 2 tenants start again, each with the same slot and its saved progress. Left out for 1 tenant: the tenant is suspended.",
		"schedule run bill --reason r --yes")
	expect(0, "The failed run for 2026-01-01T00:00:00Z", "schedule run bill --tenant dune --slot 2026-01-01T00:00:00Z --reason r")
	expect(exitRefused, "another run has not ended", "schedule run bill --tenant acme --reason r")

	expect(exitRefused, "still defines it", "schedule remove bill --tenant acme --reason r --yes")
	expect(0, "The schedule is deleted", "schedule remove bill --tenant gone --reason r --yes")
	expect(0, "Its earlier schedule without a tenant is deleted", "schedule remove bill --reason r --yes")
	expect(exitRefused, "still defines it", "schedule remove bill --reason r --yes")
	if got := livetest.QueryValue[string](t, pool, "SELECT string_agg(tenant, ' ' ORDER BY tenant) FROM daybook.timers"); got != "acme bolt dune" {
		t.Errorf("got timers for %q, want one for each repeated run", got)
	}
}
