package scheduler

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/schedule"
)

// deploy registers the jobs as a starting process does, and runs nothing.
func (w *fixture) deploy(jobs ...schedule.Job) *Runner {
	w.t.Helper()
	r := w.runner(w.config(), jobs...)
	r.workPool.Store(w.pool)
	livetest.Check(w.t, r.register(w.t.Context(), w.pool))
	return r
}

func TestChangedDefinitionLosesNoDueSlot(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const one, two, three = "0 1 * * *", "0 2 * * *", "0 3 * * *"
	tenants := func(context.Context) ([]string, error) { return []string{"a", "b"}, nil }
	// Each job starts as "daily at 01:00, Missed: All". The deployments are at the hours 36 and 60, and work resumes at 84.
	cases := []struct {
		name          string
		second, third schedule.Job
		want          string // the hours of the slots, in the order in which they ran; missed ones come first
	}{
		{"down", schedule.Job{Cron: two, Missed: schedule.All}, schedule.Job{Cron: two, Missed: schedule.All}, "1 25 50 74"},
		{"paused", schedule.Job{Cron: two, Missed: schedule.All}, schedule.Job{Cron: two, Missed: schedule.All}, "1 25 50 74"},
		{"withdrawn", schedule.Job{Cron: two, Missed: schedule.All}, schedule.Job{Cron: three, Missed: schedule.All}, "1 25 50 75"},
		{"twice", schedule.Job{Cron: two, Missed: schedule.All}, schedule.Job{Cron: three, Missed: schedule.All}, "1 25 50 75"},
		{"back", schedule.Job{Cron: two, Missed: schedule.All}, schedule.Job{Cron: one, Missed: schedule.All}, "1 25 50 73"},
		{"rare", schedule.Job{Cron: "0 0 1 6 *", Missed: schedule.All}, schedule.Job{Cron: two, Missed: schedule.All}, "1 25 74"},
		{"zone", schedule.Job{Cron: one, Missed: schedule.All}, schedule.Job{Cron: one, Zone: "America/New_York", Missed: schedule.All}, "1 25 49 78"},
		{"once", schedule.Job{Cron: two, Missed: schedule.Once}, schedule.Job{Cron: "0 0 1 6 *", Missed: schedule.Once}, "1:missed 25:missed 50"},
		{"late", schedule.Job{Cron: two, Missed: schedule.Once}, schedule.Job{Cron: two, Missed: schedule.All, TooLate: 70 * time.Hour}, "1:missed 25 50 74"},
		{"tenants", schedule.Job{Cron: two, Missed: schedule.Once, Tenants: tenants}, schedule.Job{Cron: two, Missed: schedule.All, Tenants: tenants}, "a1 a25 a50 a74 b1 b25 b50 b74"},
	}
	w.exec(`CREATE TABLE ran (nth serial, job text, tenant text, slot timestamptz)`)
	run := func(ctx context.Context, f schedule.Firing) error {
		_, err := w.pool.Exec(ctx, `INSERT INTO ran (job, tenant, slot) VALUES ($1, $2, $3)`, f.Job, f.Tenant, f.Slot)
		return err
	}
	var releases [3][]schedule.Job
	for _, c := range cases {
		first := schedule.Job{Cron: one, Missed: schedule.All, Tenants: c.second.Tenants}
		if c.name == "withdrawn" {
			first.Overlap = schedule.Allow
		}
		for i, j := range []schedule.Job{first, c.second, c.third} {
			j.Name = c.name
			j.Run = run
			releases[i] = append(releases[i], j)
		}
	}
	r := w.deploy(releases[0]...)
	w.wantAct(scheduleadmin.Pause, "paused", "", "No further run")
	w.wantAct(scheduleadmin.Pause, "tenants", "a", "No further run")
	w.clock.set(at(36 * time.Hour))
	// These firings wait for a worker during both changes, until a pause makes their slots undecided again.
	livetest.Check(t, r.decideDue(t.Context(), []timers.Timer{{Name: jobtimer.TickName("withdrawn", "")}}))
	w.wantSlots("withdrawn", "3600:waiting 90000:waiting")
	w.deploy(releases[1]...)
	w.clock.set(at(60 * time.Hour))
	w.deploy(releases[2]...)
	w.wantAct(scheduleadmin.Pause, "withdrawn", "", "No further run")

	w.clock.set(at(84 * time.Hour))
	w.wantAct(scheduleadmin.Resume, "paused", "", "Each slot")
	w.wantAct(scheduleadmin.Resume, "withdrawn", "", "Each slot")
	w.wantAct(scheduleadmin.Resume, "tenants", "a", "Each slot")
	cfg := w.config()
	cfg.Poll = 200 * time.Millisecond
	cfg.Refresh = time.Second
	stop := w.start(w.runner(cfg, releases[2]...))
	w.waitUntilIdle()
	stop()
	for _, c := range cases {
		slots := livetest.QueryColumn[string](t, w.pool, `
SELECT concat(tenant, extract(epoch FROM slot - $2)::int / 3600, ':' || nullif(state, 'done'))
  FROM daybook.schedule_firings LEFT JOIN ran USING (job, tenant, slot) WHERE job = $1 ORDER BY tenant, nth NULLS FIRST, slot`, c.name, epoch)
		if got := strings.Join(slots, " "); got != c.want {
			t.Errorf("%s: got the slots %q, want %q", c.name, got, c.want)
		}
	}

	for i := range releases[2] {
		releases[2][i].Cron = "0 4 * * *"
	}
	w.deploy(releases[2]...)
	if n := queryValue[int](w, `SELECT count(former_calendars) FROM daybook.schedules`); n != 0 {
		t.Errorf("%d schedules without due slots keep former calendars, want none", n)
	}
}

func TestChangedDefinitionReachesTenantsThatAreListedLater(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var listed atomic.Pointer[[]string]
	job := schedule.Job{Name: "bill", Cron: "0 1 * * *", Missed: schedule.Once, Run: (&callLog{}).run, Tenants: func(context.Context) ([]string, error) {
		if list := listed.Load(); list != nil {
			return *list, nil
		}
		return nil, errors.New("the directory is away")
	}}
	listed.Store(&[]string{"a", "returns"})
	older := w.deploy(job)
	listed.Store(nil)
	job.Cron = "0 2 * * *"
	newer := w.deploy(job)
	for _, step := range []struct {
		tenant string
		order  []*Runner
	}{
		{"a", []*Runner{newer, older}},
		{"returns", []*Runner{newer, older}},
		{"older-first", []*Runner{older, newer}},
		{"newer-first", []*Runner{newer, older, older}},
	} {
		listed.Store(&[]string{"a", step.tenant})
		for _, r := range step.order {
			livetest.Check(t, r.Refresh(t.Context()))
		}
		if got := queryValue[string](w, `SELECT expression FROM daybook.schedules WHERE tenant = $1`, step.tenant); got != job.Cron {
			t.Errorf("tenant %s has %q, want the definition of the process that started last", step.tenant, got)
		}
	}
}

func TestTenantsThatTheStoreLacksAreLogged(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	r := &Runner{cfg: Config{Logger: log.Logger()}}
	w := &worker{}
	w.Name = "bill"
	w.Tenants = func(context.Context) ([]string, error) { return []string{"acme", "amce"}, nil }
	for range 2 {
		w.refreshTenants(t.Context(), r, []string{"acme"})
	}
	if got := log.String(); strings.Count(got, "job=bill tenants=1 first=amce") != 1 {
		t.Errorf("got the log %q, want one record that names the tenant", got)
	}
}
