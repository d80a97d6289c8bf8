package scheduler

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/schedule"
)

// act applies an operator's request, and returns its result or its error as text.
func (w *fixture) act(r scheduleadmin.Request) string {
	admin := scheduleadmin.Admin{DB: w.pool}
	plan, err := admin.Plan(context.Background(), r)
	if err == nil {
		_, err = admin.Apply(context.Background(), plan, "ada", "a test")
	}
	if err != nil {
		return err.Error()
	}
	return plan.Effect
}

func (w *fixture) wantAct(verb scheduleadmin.Verb, job, tenant, want string) {
	w.t.Helper()
	if got := w.act(scheduleadmin.Request{Verb: verb, Job: job, Tenant: tenant}); !strings.Contains(got, want) {
		w.t.Fatalf("%s %s %s: got %q, want %q", verb, job, tenant, got, want)
	}
}

func (w *fixture) wantSlots(job, want string) {
	w.t.Helper()
	if got := w.slotStates(job); got != want {
		w.t.Errorf("%s: got slots %q, want %q", job, got, want)
	}
}

func TestPauseOutlastsDeploymentsAndResumeAppliesMissed(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var calls callLog
	jobs := []schedule.Job{
		{Name: "once", Cron: "* * * * *", Missed: schedule.Once, Run: calls.run},
		{Name: "all", Cron: "* * * * *", Missed: schedule.All, Run: calls.run},
		{Name: "skip", Cron: "* * * * *", Missed: schedule.Skip, TooLate: time.Second, Run: calls.run},
		{Name: "changed", Cron: "0 0 1 6 *", Missed: schedule.Once, Run: calls.run},
	}
	stop := w.start(w.runner(w.config(), jobs...))
	w.waitForSchedules(len(jobs))
	for _, j := range jobs {
		w.wantAct(scheduleadmin.Pause, j.Name, "", "No further run starts")
	}
	w.wantAct(scheduleadmin.Pause, "once", "", "paused already")
	stop()

	jobs[3].Cron = "*/2 * * * *"
	w.start(w.runner(w.config(), append(jobs, schedule.Job{Name: "other", Cron: "* * * * *", Missed: schedule.Once, Run: calls.run})...))
	w.waitForSchedules(len(jobs) + 1)
	w.clock.set(at(150 * time.Second))
	w.waitUntilIdle()
	if got := calls.text(); got != "other@120#1" {
		t.Errorf("got calls %q, want only that of the job that is not paused", got)
	}
	list, err := schedule.List(t.Context(), w.pool)
	livetest.Check(t, err)
	if s := list[0]; !s.Paused || !s.Next.Equal(at(time.Minute)) {
		t.Errorf("got %+v, want a paused schedule with its next slot", s)
	}

	w.wantAct(scheduleadmin.Resume, "once", "", "the latest runs now.")
	w.wantAct(scheduleadmin.Resume, "all", "", "Each slot that has passed runs now")
	w.wantAct(scheduleadmin.Resume, "skip", "", "unless it is more than 1s old")
	w.wantAct(scheduleadmin.Resume, "changed", "", "The pause ends")
	w.wantAct(scheduleadmin.Resume, "other", "", "it is not paused")
	w.waitUntilIdle()
	w.wantSlots("once", "60:missed 120:done")
	w.wantSlots("all", "60:done 120:done")
	w.wantSlots("skip", "60:missed 120:missed")
	w.wantSlots("changed", "120:done")
}

func TestPauseOfAJobCoversWaitingRunsAndLaterTenants(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var calls callLog
	var tenants atomic.Pointer[[]string]
	tenants.Store(&[]string{"a", "b"})
	release := make(chan struct{})
	w.start(w.runner(w.config(), schedule.Job{
		Name: "mail", Cron: "* * * * *", Missed: schedule.Once, Workers: 1,
		Tenants: func(context.Context) ([]string, error) { return *tenants.Load(), nil },
		Run: func(ctx context.Context, f schedule.Firing) error {
			calls.record(f)
			select {
			case <-release:
			case <-ctx.Done():
			}
			return nil
		},
	}))
	w.waitForSchedules(2)
	w.clock.set(at(time.Minute))
	w.eventually("one run has started, and the other waits for the worker", func() bool {
		return len(calls.all()) == 1 && queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings`) == 2
	})
	w.wantAct(scheduleadmin.Pause, "mail", "", "including those that are added later. What has started continues, with its retries: 1 run.")
	close(release)
	tenants.Store(&[]string{"a", "b", "c"})
	w.waitForSchedules(3)
	w.clock.set(at(2 * time.Minute))
	w.waitUntilIdle()
	w.wantSlots("mail", "60:done")

	w.wantAct(scheduleadmin.Resume, "mail", "c", "the whole job is paused")
	w.wantAct(scheduleadmin.Pause, "mail", "c", "No further run starts")
	w.wantAct(scheduleadmin.Resume, "mail", "", "The separate pause of 1 tenant stays in force")
	w.waitUntilIdle()
	if got := calls.all()[1:]; !slices.Equal(slices.Sorted(slices.Values(got)), []string{"maila@120#1", "mailb@120#1"}) {
		t.Errorf("got calls %q after the pause, want the latest slot of a and b", got)
	}
	if got := w.slotStates("mail"); !strings.Contains(got, "60:missed") {
		t.Errorf("got slots %q, want the withdrawn one as missed", got)
	}
	w.wantAct(scheduleadmin.Resume, "mail", "", "paused only for 1 tenant")
	w.wantAct(scheduleadmin.Resume, "mail", "c", "The pause ends")
	w.waitUntilIdle()
	if got := calls.text(); !strings.HasSuffix(got, "mailc@120#1") {
		t.Errorf("got calls %q, want that of c last", got)
	}
}

func TestMovedTenantKeepsThePauseOfItsJob(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exec(`INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
		SELECT job, 'acme', '* * * * *', 'UTC', 'once', 'forbid', '0', $1, now() FROM unnest('{both,source,target}'::text[]) job`, epoch)
	w.exec(`INSERT INTO daybook.paused_jobs VALUES ('both'), ('source'); UPDATE daybook.schedules SET paused_at = NULL`)
	rows := queryValue[string](w, `SELECT jsonb_agg(r)::text FROM daybook.export_tenant_sagas('acme') r`)
	w.exec(`DELETE FROM daybook.schedules; UPDATE daybook.paused_jobs SET job = 'target' WHERE job = 'source'`) // the store now plays the target
	for range 2 {
		w.exec(`SELECT daybook.import_tenant_sagas('acme', $1::text::jsonb)`, rows)
		got := queryValue[string](w, `SELECT string_agg(job || ' ' || (paused_at IS NOT NULL), ', ' ORDER BY job) FROM daybook.schedules WHERE held_slot = $1`, epoch)
		if want := "both false, source true, target false"; got != want {
			t.Errorf("got the held schedules, and whether each has its own pause, as %q, want %q", got, want)
		}
	}
}

func TestRequestedRunsObeyOverlap(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var calls callLog
	release := make(chan struct{})
	var jobs []schedule.Job
	for _, overlap := range []schedule.Overlap{schedule.Forbid, schedule.Allow, schedule.Replace} {
		jobs = append(jobs, schedule.Job{Name: string(overlap), Cron: "* * * * *", Missed: schedule.Once, Overlap: overlap, TooLate: 10 * time.Second, Run: func(ctx context.Context, f schedule.Firing) error {
			calls.record(f)
			select {
			case <-release:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}})
	}
	w.start(w.runner(w.config(), jobs...))
	w.waitForSchedules(3)
	w.clock.set(at(time.Minute))
	w.eventually("all jobs run", func() bool { return len(calls.all()) == 3 })
	w.clock.set(at(90 * time.Second)) // TooLate does not apply to a requested run
	w.wantAct(scheduleadmin.Start, "forbid", "", "refused: another run has not ended")
	w.wantAct(scheduleadmin.Start, "allow", "", "An extra run starts")
	w.wantAct(scheduleadmin.Start, "allow", "", "refused: a run that an operator has requested has not ended")
	w.wantAct(scheduleadmin.Start, "replace", "", "Runs that have not ended are cancelled")
	w.eventually("the extra runs have started", func() bool { return len(calls.all()) == 5 })
	close(release)
	w.waitUntilIdle()
	w.wantSlots("forbid", "60:done")
	w.wantSlots("allow", "60:done 61:done")
	w.wantSlots("replace", "60:replaced 61:done")
}

func TestExtraRunHidesNoLaterFailure(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	livetest.Exec(t, w.pool, `
INSERT INTO daybook.schedules (job, tenant, expression, zone, missed, overlap, too_late, next_slot, seen_at)
VALUES ('report', '', '0 2 * * *', 'UTC', 'once', 'forbid', '0', now() + interval '1 day', now());
INSERT INTO daybook.schedule_firings (job, tenant, slot, state, requested_at, ended_at)
VALUES ('report', '', '2026-03-01 02:00Z', 'failed', NULL, '2026-03-01 02:01Z'),
       ('report', '', '2026-03-01 09:00Z', 'done', '2026-03-01 09:00Z', '2026-03-01 09:01Z')`)
	for _, c := range []struct {
		name, change string
		failed       int
	}{
		{"an extra run after the failure", "error = ''", 0},
		{"the slot ran after a pause", "ended_at = '2026-03-01 10:00Z'", 1},
		{"its repetition failed too", "requested_at = '2026-03-01 11:00Z', ended_at = '2026-03-01 11:01Z'", 1},
		{"its repetition succeeded", "state = 'done'", 0},
	} {
		livetest.Exec(t, w.pool, "UPDATE daybook.schedule_firings SET "+c.change+" WHERE state = 'failed'")
		if s, err := schedule.Summarize(t.Context(), w.pool); err != nil || s.Failed != c.failed {
			t.Errorf("%s: got %d failed schedules and error %v, want %d", c.name, s.Failed, err, c.failed)
		}
	}
}

func TestEachRunIsCountedOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	job := func(name string, run func(context.Context, schedule.Firing) error) schedule.Job {
		return schedule.Job{Name: name, Cron: "* * * * *", Missed: schedule.Once, Attempts: 2, RetryBase: time.Millisecond, RetryCap: time.Millisecond, Run: run}
	}
	jobs := []schedule.Job{
		job("slow", func(ctx context.Context, _ schedule.Firing) error {
			<-ctx.Done()
			return ctx.Err()
		}),
		job("skipped", func(context.Context, schedule.Firing) error { return nil }),
		job("broken", func(context.Context, schedule.Firing) error { return errors.New("broken") }),
		job("flaky", func(_ context.Context, f schedule.Firing) error {
			if f.Attempt == 1 {
				return errors.New("not yet")
			}
			return nil
		}),
		job("finishing", func(ctx context.Context, f schedule.Firing) error {
			return pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return f.Finish(ctx, tx) })
		}),
	}
	jobs[0].Timeout = time.Millisecond
	jobs[1].TooLate = time.Millisecond
	r := w.runner(w.config(), jobs...)
	w.start(r)
	w.waitForSchedules(len(jobs))
	w.clock.set(at(61 * time.Second))
	want := map[string]report.Counts{"slow": {TimedOut: 1}, "broken": {Failed: 1}, "flaky": {Succeeded: 1}, "finishing": {Succeeded: 1}}
	var results []report.Result
	w.eventually("all runs have ended, and are counted", func() bool {
		w.clock.step(time.Millisecond) // for the retries
		if conns := r.conns.Load(); conns != nil {
			results = conns.Reporter(r.cfg.Schema).Tally().Results()
		}
		return len(results) >= len(want) && queryValue[int](w, `SELECT count(ended_at) FROM daybook.schedule_firings`) == len(jobs)
	})
	for _, got := range results {
		if got.Kind != report.JobWork || got.Counts != want[got.Name] {
			t.Errorf("%s %s: got %+v, want %+v", got.Kind, got.Name, got.Counts, want[got.Name])
		}
	}
}
