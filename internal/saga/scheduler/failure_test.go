package scheduler

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/saga/schedule"
)

// A failing firing is retried until it has no attempts left, and later slots still run. A panic counts as a failure.
func TestFailingJobIsRetried(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	w.start(w.runner(w.config(), schedule.Job{Name: "bad", Cron: "* * * * *", Missed: schedule.Once, Attempts: 3, RetryBase: time.Millisecond, RetryCap: time.Millisecond, Run: func(_ context.Context, f schedule.Firing) error {
		seen.record(f)
		switch {
		case f.Slot == at(time.Minute) && f.Attempt == 2:
			panic("secret")
		case f.Slot == at(time.Minute):
			return errors.New("the printer is on fire")
		case f.Slot == at(2*time.Minute) && f.Attempt == 1:
			return errors.New("no paper")
		}
		return nil
	}}))
	w.waitForSchedules(1)
	for n := range 3 {
		w.clock.set(at(time.Duration(n+1) * time.Minute))
		w.eventually("the slot ends", func() bool {
			w.clock.step(time.Millisecond)
			return queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings WHERE ended_at IS NOT NULL`) == n+1
		})
	}
	if got := seen.text(); got != "bad@60#1 bad@60#2 bad@60#3 bad@120#1 bad@120#2 bad@180#1" {
		t.Errorf("got calls %s, want three, two and one attempts", got)
	}
	list, err := schedule.History(t.Context(), w.pool, "bad")
	if err != nil || len(list) != 3 {
		t.Fatalf("History: got %+v, %v, want 3 records", list, err)
	}
	if r := list[2]; r.State != "failed" || r.Attempts != 3 || r.Failures != 3 || r.Error != "the printer is on fire" || r.StartedAt.IsZero() || r.EndedAt.IsZero() || r.Owner == "" {
		t.Errorf("first slot: got %+v, want failed after 3 attempts", r)
	}
	if r := list[1]; r.State != "done" || r.Attempts != 2 || r.Failures != 1 {
		t.Errorf("second slot: got %+v, want done after 2 attempts", r)
	}
	if n := queryValue[int](w, `SELECT count(*) FROM daybook.timers WHERE queue LIKE 'schedule:%'`); n != 0 {
		t.Errorf("got %d remaining firing timers, want 0", n)
	}
}

// An attempt that exceeds Timeout fails with an error that names the timeout.
func TestTimeout(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.start(w.runner(w.config(), schedule.Job{Name: "slow", Cron: "* * * * *", Missed: schedule.Once, Attempts: 1, Timeout: 30 * time.Millisecond, Run: func(ctx context.Context, _ schedule.Firing) error {
		<-ctx.Done()
		return ctx.Err()
	}}))
	w.waitForSchedules(1)
	w.clock.step(time.Minute)
	w.waitUntilIdle()
	list, err := schedule.History(t.Context(), w.pool, "slow")
	if err != nil || len(list) != 1 || list[0].State != "failed" || !strings.HasPrefix(list[0].Error, "the attempt exceeded its Timeout of 30ms") {
		t.Errorf("History: got %+v, %v, want one firing that timed out", list, err)
	}
}

// A shutdown releases unfinished firings without counting a failure. The next run resumes from the saved progress.
func TestShutdown(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	began := make(chan schedule.Firing, 2)
	var again atomic.Bool
	r := w.runner(w.config(), schedule.Job{Name: "long", Cron: "* * * * *", Missed: schedule.Once, Attempts: 1, Run: func(ctx context.Context, f schedule.Firing) error {
		began <- f
		if again.Load() {
			return nil
		}
		if err := f.Save(ctx, []byte("half")); err != nil {
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	}})
	stop := w.start(r)
	w.waitForSchedules(1)
	w.clock.step(time.Minute)
	receive(t, "the job starts", began)
	w.eventually("the progress is saved", func() bool {
		return queryValue[string](w, `SELECT encode(progress, 'escape') FROM daybook.schedule_firings`) == "half"
	})
	stop() // the job's timeout is an hour, so only the shutdown ends it
	again.Store(true)
	w.start(r)
	f := receive(t, "the job resumes", began)
	if f.Attempt != 2 || string(f.Progress()) != "half" {
		t.Errorf("got %+v with progress %q, want attempt 2 with the saved progress", f, f.Progress())
	}
	w.waitUntilIdle()
	if list, err := schedule.History(t.Context(), w.pool, "long"); err != nil || len(list) != 1 || list[0].State != "done" || list[0].Failures != 0 {
		t.Errorf("History: got %+v, %v, want one firing done without failures", list, err)
	}
}

// A firing that waits for a worker for longer than TooLate is recorded as missed.
func TestWaitingFiringBecomesTooLate(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	job := schedule.Job{Name: "late", Cron: "0 2 * * *", Missed: schedule.Once, TooLate: time.Hour, Run: seen.run}
	stop := w.start(w.runner(w.config(), job, schedule.Job{Name: "other", Cron: "0 2 * * *", Missed: schedule.Once, Run: seen.run}))
	w.waitForSchedules(2)
	stop()
	stop = w.start(w.runner(w.config(), schedule.Job{Name: "other", Cron: "0 2 * * *", Missed: schedule.Once, Run: seen.run}))
	w.exec(`UPDATE daybook.schedules SET seen_at = $1`, at(2*time.Hour))
	w.clock.set(at(2 * time.Hour))
	w.eventually("the firing waits for a worker", func() bool { return w.slotStates("late") == "7200:waiting" && w.slotStates("other") == "7200:done" })
	stop()
	w.clock.set(at(4 * time.Hour))
	w.start(w.runner(w.config(), job))
	w.waitUntilIdle()
	list, err := schedule.History(t.Context(), w.pool, "late")
	if err != nil || len(list) != 1 || list[0].State != "missed" || list[0].Error != "too late to start: overdue by 2h0m0s" || list[0].Attempts != 0 || !list[0].StartedAt.IsZero() {
		t.Errorf("History: got %+v, %v, want one missed firing", list, err)
	}
	if got := seen.text(); got != "other@7200#1" {
		t.Errorf("got calls %s, want only other@7200#1", got)
	}
}

// A changed expression applies at once. An orphaned schedule keeps its state, and resumes when its job returns.
func TestChangedAndOrphanedJob(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	daily := schedule.Job{Name: "report", Cron: "0 2 * * *", Missed: schedule.Once, Run: seen.run}
	stop := w.start(w.runner(w.config(), daily, schedule.Job{Name: "other", Cron: "0 0 1 1 *", Missed: schedule.Once, Run: seen.run}))
	w.waitForSchedules(2)
	stop()
	w.clock.set(at(time.Hour))
	daily.Cron = "30 * * * *"
	stop = w.start(w.runner(w.config(), daily))
	w.eventually("the next slot follows the new expression", func() bool {
		return queryValue[bool](w, `SELECT next_slot = $1 FROM daybook.schedules WHERE job = 'report'`, at(90*time.Minute))
	})
	w.clock.set(at(90 * time.Minute))
	w.waitUntilIdle()
	stop()
	// The job is removed from the code, while a runner for another job keeps handling ticks.
	w.clock.set(at(3 * time.Hour))
	stop = w.start(w.runner(w.config(), schedule.Job{Name: "other", Cron: "0 0 1 1 *", Missed: schedule.Once, Run: seen.run}))
	w.eventually("the orphaned schedule's tick is deleted", func() bool {
		return !queryValue[bool](w, `SELECT EXISTS (SELECT FROM daybook.timers WHERE queue = 'schedules' AND name = 'report/')`)
	})
	stop()
	w.exec(`UPDATE daybook.schedules SET seen_at = clock_timestamp() - interval '6 minutes' WHERE job = 'report'`)
	list, err := schedule.List(t.Context(), w.pool)
	if err != nil || len(list) != 2 || list[0].Orphaned || !list[1].Orphaned || list[1].Job != "report" || list[1].Cron != "30 * * * *" ||
		!list[1].Next.Equal(at(150*time.Minute)) || !list[1].Last.Equal(at(90*time.Minute)) || list[1].Open != 0 {
		t.Errorf("List: got %+v, %v, want report orphaned with its state intact", list, err)
	}
	w.start(w.runner(w.config(), daily))
	w.waitUntilIdle()
	if got := w.slotStates("report"); got != "5400:done 9000:done" {
		t.Errorf("got slots %s, want 5400 and 9000 done", got)
	}
}

// Tenants can be added and removed. An invalid tenant or a failing Tenants function affects no other tenant.
func TestTenants(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	var list atomic.Pointer[[]string]
	list.Store(&[]string{"ada", ""})
	w.start(w.runner(w.config(), schedule.Job{Name: "bill", Cron: "0 * * * *", Missed: schedule.Once, Run: seen.run, Tenants: func(context.Context) ([]string, error) {
		if l := list.Load(); l != nil {
			return *l, nil
		}
		return nil, errors.New("the directory is away")
	}}))
	w.waitForSchedules(1)
	list.Store(&[]string{"ada", "grace@home"})
	w.waitForSchedules(2)
	list.Store(nil)
	w.clock.set(at(time.Hour))
	w.waitUntilIdle()
	list.Store(&[]string{"grace@home"})
	w.eventually("the removed tenant is orphaned", func() bool {
		w.clock.step(time.Minute)
		return queryValue[bool](w, `SELECT max(seen_at) - min(seen_at) > interval '6 minutes' FROM daybook.schedules`)
	})
	w.clock.set(at(3 * time.Hour))
	w.eventually("the remaining tenant fires", func() bool { return strings.Contains(seen.text(), "billgrace@home@10800") })
	for _, got := range seen.all() {
		if strings.HasPrefix(got, "billada") && got != "billada@3600#1" {
			t.Errorf("got call %s for a removed tenant", got)
		}
	}
	if all, err := schedule.History(t.Context(), w.pool, "bill", schedule.OfTenant("ada"), schedule.InSchema("daybook"), schedule.AtMost(5)); err != nil || len(all) != 1 {
		t.Errorf("History: got %+v, %v, want one record", all, err)
	}
}

// Run reports a missing schema instead of waiting for it.
func TestRunFailsWithoutSchema(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	cfg := w.config()
	cfg.Schema = "elsewhere"
	r := w.runner(cfg, schedule.Job{Name: "report", Cron: "0 2 * * *", Missed: schedule.Once, Run: (&callLog{}).run})
	if err := r.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "migrate it") {
		t.Errorf("Run: got %v, want advice to migrate", err)
	}
	if h := r.Health(t.Context()); h.Ready || h.Component != "schedules" {
		t.Errorf("got health %+v, want not ready", h)
	}
}

// Users pass the zero Firing when they test their jobs.
func TestZeroFiringDoesNothing(t *testing.T) {
	t.Parallel()
	var f schedule.Firing
	if err := errors.Join(f.Save(t.Context(), nil), f.SaveTx(t.Context(), nil, nil), f.Finish(t.Context(), nil)); err != nil || f.Progress() != nil {
		t.Errorf("got %v, want no error and no progress", err)
	}
}

// Firings older than Keep are deleted, even if that takes several batches.
func TestOldFiringsAreDeleted(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exec(`INSERT INTO daybook.schedule_firings (job, tenant, slot, state, ended_at)
	 SELECT 'old', '', $1::timestamptz - i * interval '1 hour', 'done', $1::timestamptz - i * interval '1 hour' FROM generate_series(0, 2500) i`, epoch)
	w.exec(`INSERT INTO daybook.schedule_firings (job, tenant, slot, state) VALUES ('old', 'open', $1, 'waiting')`, epoch.AddDate(-1, 0, 0))
	cfg := w.config()
	cfg.Keep = 10*time.Hour + time.Minute
	w.start(w.runner(cfg))
	w.eventually("old firings are deleted", func() bool { return queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings`) == 12 })
}

// A firing that keeps crashing its process fails when it has no attempts left, and does not start again.
func TestCrashesUseUpAttempts(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	job := schedule.Job{Name: "deadly", Cron: "0 2 * * *", Missed: schedule.Once, Attempts: 3, Run: seen.run}
	w.exec(`INSERT INTO daybook.schedule_firings (job, tenant, slot, state, attempt, failures, token, owner, started_at) VALUES ('deadly', '', $1, 'running', 3, 2, 7, 'gone', $1)`, epoch)
	w.exec(`INSERT INTO daybook.timers (queue, name, due_at, visible_at) VALUES ('schedule:deadly', $2, $1, $1)`, epoch, jobtimer.FiringName("", epoch))
	w.start(w.runner(w.config(), job))
	w.eventually("the firing has failed", func() bool { return w.slotStates("deadly") == "0:failed" })
	list, err := schedule.History(t.Context(), w.pool, "deadly")
	if err != nil || list[0].Attempts != 3 || list[0].Failures != 3 || list[0].Error != "the process crashed or lost its lease during attempt 3; 3 of 3 attempts failed" || len(seen.all()) > 0 {
		t.Errorf("got %+v, %v and calls %q, want 3 failures and no calls", list, err, seen.text())
	}
}
