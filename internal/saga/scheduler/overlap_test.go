package scheduler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/saga/schedule"
)

// blockingJob runs until end is closed or its context ends.
type blockingJob struct {
	callLog
	began chan schedule.Firing
	end   chan struct{}
	ended chan error
}

func newBlockingJob() *blockingJob {
	return &blockingJob{began: make(chan schedule.Firing, 100), end: make(chan struct{}), ended: make(chan error, 100)}
}

func (l *blockingJob) run(ctx context.Context, f schedule.Firing) error {
	l.record(f)
	l.began <- f
	select {
	case <-l.end:
		return nil
	case <-ctx.Done():
		l.ended <- errors.Join(f.Save(context.WithoutCancel(ctx), []byte("late")), context.Cause(ctx))
		return ctx.Err()
	}
}

// Three slots wait for a long firing. When it ends, the Missed policy applies to them.
func TestOverlapForbid(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for missed, want := range map[schedule.Missed]string{
		schedule.Once: "60:done 120:missed 180:missed 240:done",
		schedule.Skip: "60:done 120:missed 180:missed 240:done",
		schedule.All:  "60:done 120:done 180:done 240:done",
	} {
		w := newFixture(t)
		l := newBlockingJob()
		w.start(w.runner(w.config(), schedule.Job{Name: "long", Cron: "* * * * *", Missed: missed, Run: l.run}))
		w.waitForSchedules(1)
		w.clock.step(60 * time.Second)
		receive(t, "the first firing starts", l.began)
		for range 3 {
			w.clock.step(60 * time.Second)
			w.eventually("the tick is postponed", func() bool {
				return queryValue[bool](w, `SELECT due_at > $1 FROM daybook.timers WHERE queue = 'schedules'`, w.clock.time())
			})
		}
		if got := l.text(); got != "long@60#1" {
			t.Errorf("%s: got calls %s, want only the first", missed, got)
		}
		close(l.end)
		w.waitUntilIdle()
		if got := w.slotStates("long"); got != want {
			t.Errorf("%s: %s, want %s", missed, got, want)
		}
	}
}

func TestOverlapAllow(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	l := newBlockingJob()
	w.start(w.runner(w.config(), schedule.Job{Name: "long", Cron: "* * * * *", Missed: schedule.Once, Overlap: schedule.Allow, Run: l.run}))
	w.waitForSchedules(1)
	for n := range 3 {
		w.clock.step(60 * time.Second)
		f := receive(t, "the next firing starts", l.began)
		if want := at(time.Duration(n+1) * time.Minute); !f.Slot.Equal(want) {
			t.Errorf("started slot %s, want %s", f.Slot, want)
		}
	}
	if n := queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings WHERE state = 'running'`); n != 3 {
		t.Errorf("got %d running firings, want 3", n)
	}
	close(l.end)
	w.waitUntilIdle()
	if got := w.slotStates("long"); got != "60:done 120:done 180:done" {
		t.Errorf("got slots %s, want all three done", got)
	}
}

// A later slot cancels the earlier firing and rejects its writes. It starts as soon as the earlier firing returns.
func TestOverlapReplace(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	l := newBlockingJob()
	w.start(w.runner(w.config(), schedule.Job{Name: "long", Cron: "* * * * *", Missed: schedule.Once, Overlap: schedule.Replace, Run: l.run}))
	w.waitForSchedules(1)
	w.clock.step(60 * time.Second)
	first := receive(t, "the first firing starts", l.began)
	if err := first.Save(t.Context(), []byte("early")); err != nil {
		t.Fatal(err)
	}
	w.clock.step(60 * time.Second)
	lateErr := receive(t, "the first firing is cancelled", l.ended)
	if !errors.Is(lateErr, schedule.ErrLost) || strings.Count(lateErr.Error(), schedule.ErrLost.Error()) != 2 {
		t.Errorf("got %v, want ErrLost from both Save and context.Cause", lateErr)
	}
	second := receive(t, "the second firing starts without waiting for jobtimer.ReplaceGrace", l.began)
	if second.Slot != at(120*time.Second) || second.Attempt != 1 || second.Progress() != nil {
		t.Errorf("second firing: got %+v with progress %q, want a first attempt without progress", second, second.Progress())
	}
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.Background()) }()
	if err := first.Finish(t.Context(), tx); !errors.Is(err, schedule.ErrLost) || !strings.Contains(err.Error(), "long for 2030-01-01T00:01:00Z") {
		t.Errorf("Finish of the replaced firing: got %v, want ErrLost with job and slot", err)
	}
	close(l.end)
	w.waitUntilIdle()
	if got := w.slotStates("long"); got != "60:replaced 120:done" {
		t.Errorf("got slots %s, want one replaced and one done", got)
	}
}

// A replaced firing that does not return delays its replacement by only five seconds.
func TestReplaceHungFiring(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	release, began := make(chan struct{}), make(chan schedule.Firing, 10)
	w.start(w.runner(w.config(), schedule.Job{Name: "deaf", Cron: "* * * * *", Missed: schedule.Once, Overlap: schedule.Replace, Run: func(_ context.Context, f schedule.Firing) error {
		if began <- f; f.Slot == at(time.Minute) {
			<-release
		}
		return nil
	}}))
	w.waitForSchedules(1)
	w.clock.step(60 * time.Second)
	receive(t, "the first firing starts", began)
	w.clock.step(60 * time.Second)
	w.eventually("the second firing waits", func() bool { return w.slotStates("deaf") == "60:replaced 120:waiting" })
	w.clock.step(jobtimer.ReplaceGrace)
	if f := receive(t, "the second firing starts", began); f.Slot != at(2*time.Minute) {
		t.Errorf("started slot %s, want the second", f.Slot)
	}
	w.waitUntilIdle()
	close(release)
	if got := w.slotStates("deaf"); got != "60:replaced 120:done" {
		t.Errorf("got slots %s, want one replaced and one done", got)
	}
}

// A process freezes during a firing. Another resumes from the saved progress, and the first one's later writes are
// rejected.
func TestTakeoverWithProgress(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exec(`CREATE TABLE effects (job text, step int)`)
	frozen := &fakeClock{now: epoch}
	thaw, done := make(chan struct{}), make(chan error, 2)
	step := func(ctx context.Context, f schedule.Firing, n int) error {
		tx, err := w.pool.Begin(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }()
		if _, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1, $2)`, f.Job, n); err != nil {
			return err
		}
		if err := f.SaveTx(ctx, tx, fmt.Append(nil, n)); err != nil {
			return err
		}
		return tx.Commit(ctx)
	}
	work := func(stopAt int) func(context.Context, schedule.Firing) error {
		return func(ctx context.Context, f schedule.Firing) error {
			ctx = context.WithoutCancel(ctx) // ignore cancellation
			var n int
			if saved := f.Progress(); saved != nil {
				_, _ = fmt.Sscan(string(saved), &n)
			}
			for n++; n <= 5; n++ {
				if n == stopAt {
					done <- nil
					<-thaw
				}
				if err := step(ctx, f, n); err != nil {
					done <- err
					return err
				}
			}
			tx, err := w.pool.Begin(ctx)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback(ctx) }()
			if err := f.Finish(ctx, tx); err != nil {
				return err
			}
			return tx.Commit(ctx)
		}
	}
	cfg := w.config()
	cfg.Lease, cfg.Clock = 30*time.Second, frozen.time
	w.start(w.runner(cfg, schedule.Job{Name: "report", Cron: "* * * * *", Missed: schedule.Once, Run: work(3)}))
	w.waitForSchedules(1)
	frozen.step(60 * time.Second)
	receive(t, "the first process freezes", done)
	cfg.Clock = w.clock.time
	w.clock.set(at(85 * time.Second))
	var second callLog
	w.start(w.runner(cfg, schedule.Job{Name: "report", Cron: "* * * * *", Missed: schedule.Once, Run: func(ctx context.Context, f schedule.Firing) error {
		second.record(f)
		return work(0)(ctx, f)
	}}))
	w.clock.set(at(91 * time.Second))
	w.eventually("the second process finishes", func() bool { return w.slotStates("report") == "60:done" })
	close(thaw)
	if err := receive(t, "the first process resumes", done); !errors.Is(err, schedule.ErrLost) {
		t.Errorf("first process: got %v, want ErrLost", err)
	}
	if got := second.text(); got != "report@60#2" {
		t.Errorf("second process: got calls %s, want report@60#2", got)
	}
	if got := queryValue[string](w, `SELECT string_agg(step::text, ' ' ORDER BY step) FROM effects`); got != "1 2 3 4 5" {
		t.Errorf("got effects %s, want steps 1 to 5 once each", got)
	}
	list, err := schedule.History(t.Context(), w.pool, "report")
	if err != nil || len(list) != 1 || list[0].Attempts != 2 || list[0].Failures != 1 {
		t.Errorf("History: got %+v, %v, want 2 attempts and 1 failure", list, err)
	}
}
