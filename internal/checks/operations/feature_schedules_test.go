package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga/schedule"
)

// schedules has daily jobs that have fired once, and have failed with texts that quote the tenant's data. They are
// then paused, and each tenant resumes its invoices before the next day.
var schedules = feature{
	name: "schedules",
	register: func(s *shop) {
		s.Schedule(schedule.Job{
			Name: "invoice", Cron: "0 0 * * *", EveryTenant: s.Shard() != "", Missed: schedule.All, Attempts: 1,
			Run: func(ctx context.Context, f schedule.Firing) error {
				s.outside.record(tenantOf(ctx), "invoice", dayOf(f.Slot))
				if f.Slot.Equal(midnight) {
					return errors.New("no invoice for " + markOf(tenantOf(ctx)))
				}
				return nil
			},
		})
		if s.Shard() == "s1" { // this job has no tenant, but reads the data of all
			s.Schedule(schedule.Job{Name: "report", Cron: "0 0 * * *", Missed: schedule.Once, Attempts: 1, Run: func(_ context.Context, f schedule.Firing) error {
				if f.Slot.Equal(midnight) {
					return errors.New("no report on " + markOf(firstTenant))
				}
				return nil
			}})
		}
	},
	fill: func(t *tenant) {
		if t.shard == "s1" {
			livetest.Until(t, t.shop().pool, "the report is scheduled", "SELECT 'report' IN (SELECT job FROM daybook.schedules)")
		}
		t.outside.advanceTo(0)
		t.pauseAfterFailure("invoice", t.storedName())
		// A real change of Cron would need a second release of the whole shop.
		livetest.Exec(t, t.shop().pool, `UPDATE daybook.schedules SET former_calendars = $2::text::jsonb WHERE job = 'invoice' AND tenant = $1`,
			t.storedName(), `[{"cron": "0 5 * * *", "zone": "UTC", "until": "2020-01-01T00:00:00Z"}]`)
		if t.shard == "s1" {
			t.pauseAfterFailure("report", "")
		}
	},
	read: func(t *tenant) {
		history, err := schedule.History(t.Context(), t.shop().pool, "invoice", schedule.OfTenant(t.storedName()))
		t.must(err)
		for _, r := range history {
			t.note("firing of "+dayOf(r.Slot), r.State, nil)
		}
		if t.isPaused("invoice", t.storedName()) {
			t.note("pause", "in force", nil)
		}
		const former = "SELECT c ->> 'cron' FROM daybook.schedules, jsonb_array_elements(former_calendars) c WHERE job = 'invoice' AND tenant = $1"
		for _, cron := range livetest.QueryColumn[string](t, t.shop().pool, former, t.storedName()) {
			t.note("former cron", cron, nil)
		}
	},
	proceed: func(t *tenant) {
		if t.isPaused("invoice", t.storedName()) {
			t.changeSchedule(scheduleadmin.Resume, "invoice", t.storedName())
		}
		t.outside.advanceTo(day)
	},
}

func (t *tenant) pauseAfterFailure(job, tenant string) {
	livetest.Until(t, t.shop().pool, "the job has failed",
		"SELECT EXISTS (SELECT FROM daybook.schedule_firings WHERE job = $1 AND tenant = $2 AND state = 'failed')", job, tenant)
	if !t.isPaused(job, tenant) {
		t.changeSchedule(scheduleadmin.Pause, job, tenant)
	}
}

func (t *tenant) isPaused(job, tenant string) bool {
	list, err := schedule.List(t.Context(), t.shop().pool, schedule.OfTenant(tenant))
	t.must(err)
	return slices.ContainsFunc(list, func(s schedule.Schedule) bool { return s.Job == job && s.Paused })
}

func (t *tenant) changeSchedule(verb scheduleadmin.Verb, job, tenant string) {
	admin := scheduleadmin.Admin{DB: t.shop().pool}
	plan, err := admin.Plan(t.Context(), scheduleadmin.Request{Verb: verb, Job: job, Tenant: tenant})
	t.must(err)
	_, err = admin.Apply(t.Context(), plan, "operator", "ticket 9")
	t.must(err)
}

func dayOf(slot time.Time) string { return fmt.Sprint("day ", 1+int(slot.Sub(midnight)/day)) }
