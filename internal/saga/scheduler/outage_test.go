package scheduler

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

func TestOutageBeyondTheLeaseUsesNoAttempt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	w.exec(`CREATE TABLE full_disk ();
CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF EXISTS (SELECT FROM public.full_disk) THEN RAISE 'no space' USING ERRCODE = '53100'; END IF;
  RETURN NEW;
END $$;
CREATE TRIGGER no_space BEFORE UPDATE ON daybook.timers FOR EACH ROW EXECUTE FUNCTION no_space();
CREATE TRIGGER no_space BEFORE UPDATE ON daybook.schedule_firings FOR EACH ROW EXECUTE FUNCTION no_space()`)
	// Reject renewals too. One that is in flight when the outage ends would extend the lost lease, because the clock is
	// frozen.
	w.exec(`CREATE FUNCTION too_late() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no space' USING ERRCODE = '53100'; END $$;
CREATE TRIGGER too_late BEFORE UPDATE ON daybook.timers FOR EACH ROW
  WHEN (OLD.queue = 'schedule:job' AND NEW.token = OLD.token AND NEW.visible_at > OLD.visible_at) EXECUTE FUNCTION too_late()`)
	var filled atomic.Bool
	saved := make(chan error, 1)
	r := w.runner(w.config(), schedule.Job{Name: "job", Cron: "* * * * *", Missed: schedule.Once, Attempts: 1, Run: func(ctx context.Context, f schedule.Firing) error {
		if filled.Swap(true) {
			return nil
		}
		w.exec(`INSERT INTO full_disk DEFAULT VALUES`)
		err := f.Save(ctx, []byte("half"))
		saved <- err
		return err
	}})
	w.start(r)
	w.waitForSchedules(1)
	w.clock.step(time.Minute)
	if receive(t, "Save returns", saved) == nil {
		t.Fatal("Save succeeded although the disk is full")
	}
	w.eventually("the firing waits", func() bool { return r.jobs[0].firings.Status().Held == 1 })
	w.clock.step(w.config().Lease + time.Minute)
	w.eventually("the lease is lost", func() bool {
		s := r.jobs[0].firings.Status()
		return s.Lost == 1 && s.State == "waiting"
	})
	w.exec(`DELETE FROM full_disk`)
	w.waitUntilIdle() // also for the slots that the clock has passed, so that no call is running at shutdown
	if got := queryValue[string](w, `SELECT state || ' ' || failures FROM daybook.schedule_firings ORDER BY slot LIMIT 1`); got != "done 0" {
		t.Errorf("got state and failures %q, want done 0", got)
	}
}
