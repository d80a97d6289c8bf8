package scheduler

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/saga/schedule"
)

// A daily job in Berlin runs for two years, with downtime, under every Missed policy. referenceSlots supplies the
// expected slots. At the default test scale, each month without a clock change is one period of downtime.
func TestTwoYearsUnderEveryPolicy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	from, to := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2029, 1, 1, 0, 0, 0, 0, time.UTC)
	w.clock.set(from)
	const expr = "30 2 * * *"
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	slots := referenceSlots([]string{expr}, zone, from, to, time.Minute)[0]
	none := (&callLog{}).run
	job := func(name string, missed schedule.Missed, tooLate time.Duration) schedule.Job {
		return schedule.Job{Name: name, Cron: expr, Zone: zone.String(), Missed: missed, TooLate: tooLate, Overlap: schedule.Allow, Run: none}
	}
	w.start(w.runner(w.config(), job("once", schedule.Once, 0), job("skip", schedule.Skip, 0), job("all", schedule.All, 0), job("late", schedule.All, 30*time.Hour)))
	w.waitForSchedules(4)

	want := map[string][]string{}
	note := func(job string, slot time.Time, ran bool) {
		state := "missed"
		if ran {
			state = "done"
		}
		want[job] = append(want[job], slot.Format(jobtimer.SlotLayout)+" "+state)
	}
	for n := 0; n < len(slots); {
		month := slots[n].Month()
		k := 1 // how many slots become due at once
		switch {
		case n%30 == 7:
			k = 5
		case testscale.Factor() < 1 && month != time.March && month != time.October:
			k = 31
		}
		k = min(k, len(slots)-n)
		last := slots[n+k-1]
		late := 10 * time.Second
		if n%4 == 3 {
			late = 2 * time.Hour
		}
		now := last.Add(late)
		w.clock.set(now)
		for i, slot := range slots[n : n+k] {
			latest := i == k-1
			note("once", slot, latest)
			note("skip", slot, latest && late <= time.Minute)
			note("all", slot, true)
			note("late", slot, now.Sub(slot) <= 30*time.Hour)
		}
		n += k
		w.waitUntilIdle()
	}
	for name, lines := range want {
		list, err := schedule.History(t.Context(), w.pool, name, schedule.AtMost(1000))
		if err != nil {
			t.Fatal(err)
		}
		slices.Reverse(list)
		var got []string
		for _, r := range list {
			got = append(got, r.Slot.Format(jobtimer.SlotLayout)+" "+r.State)
		}
		if !slices.Equal(got, lines) {
			t.Errorf("%s: %d slots, want %d\n got %v\nwant %v", name, len(got), len(lines), got, lines)
		}
	}
}

// Three processes have clocks five seconds apart. Each slot fires once, because it is derived from the previous slot.
func TestSlotsFireOnceWithSkewedClocks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	job := schedule.Job{Name: "minutely", Cron: "* * * * *", Missed: schedule.Once, Run: seen.run}
	w.clock.set(at(30 * time.Second))
	for _, off := range []time.Duration{-5 * time.Second, 0, 5 * time.Second} {
		cfg := w.config()
		cfg.Clock = w.clock.skewed(off)
		w.start(w.runner(cfg, job))
	}
	w.waitForSchedules(1)
	for range 120 { // ten minutes
		w.clock.step(5 * time.Second)
		due := int(w.clock.time().Add(5*time.Second).Sub(epoch) / time.Minute)
		w.eventually("the node whose clock is ahead fires", func() bool {
			return queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings WHERE state = 'done'`) >= due
		})
	}
	w.waitUntilIdle()
	var want []string
	for n := range 10 {
		want = append(want, fmt.Sprintf("minutely@%d#1", 60*(n+1)))
	}
	if got := seen.all(); !slices.Equal(got, want) {
		t.Errorf("fired %v, want %v", got, want)
	}
}

// A runner that is restarted five times fires every slot once and leaks no goroutines.
func TestRunnerRestarts(t *testing.T) { // not parallel, because it counts goroutines
	w := newFixture(t)
	var seen callLog
	r := w.runner(w.config(), schedule.Job{Name: "secondly", Cron: "* * * * * *", Missed: schedule.Once, Run: seen.run})
	goroutinesEnd := livetest.Goroutines(t)
	for range 6 {
		stop := w.start(r)
		w.waitForSchedules(1)
		for range 5 {
			w.clock.step(time.Second)
			w.waitUntilIdle()
		}
		stop()
		goroutinesEnd()
	}
	for n, got := range seen.all() {
		if want := fmt.Sprintf("secondly@%d#1", n+1); got != want {
			t.Fatalf("firing %d is %s, want %s", n, got, want)
		}
	}
	if n := len(seen.all()); n != 30 {
		t.Errorf("got %d firings in 30 s, want 30", n)
	}
}

// An old program creates the firings of a job that it does not define, but never runs them. The new program does.
func TestRollingDeploy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var old, fresh callLog
	known := schedule.Job{Name: "known", Cron: "* * * * *", Missed: schedule.Once, Run: old.run}
	w.start(w.runner(w.config(), known))
	w.waitForSchedules(1)
	deployed := []schedule.Job{{Name: "known", Cron: "* * * * *", Missed: schedule.Once, Run: fresh.run}, {Name: "added", Cron: "* * * * *", Missed: schedule.Once, Run: fresh.run}}
	stop := w.start(w.runner(w.config(), deployed...))
	w.waitForSchedules(2)
	w.clock.step(61 * time.Second)
	w.waitUntilIdle()
	stop() // the new program is briefly down
	w.clock.step(60 * time.Second)
	w.eventually("the old program creates the new job's firing", func() bool {
		return queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings WHERE job = 'added' AND state = 'waiting'`) == 1
	})
	w.start(w.runner(w.config(), deployed...))
	w.waitUntilIdle()
	if got := w.slotStates("added"); got != "60:done 120:done" {
		t.Errorf("new job: got slots %s, want both done", got)
	}
	if strings.Contains(old.text(), "added") {
		t.Errorf("the old program ran %s", old.text())
	}
}

// A hung job is reported as stuck, while another job keeps firing for 100 tenants.
func TestHungJobDoesNotBlockOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	release := make(chan struct{})
	hung := schedule.Job{Name: "hung", Cron: "* * * * *", Missed: schedule.Once, Timeout: 20 * time.Millisecond, Run: func(context.Context, schedule.Firing) error {
		<-release
		return nil
	}}
	var seen callLog
	others := schedule.Job{Name: "other", Cron: "* * * * *", Missed: schedule.Once, Tenants: numberedTenants(100), Run: seen.run}
	cfg := w.config()
	cfg.beginTimeout = 2 * time.Second
	r := w.runner(cfg, hung, others)
	stop := w.start(r)
	w.waitForSchedules(101)
	w.clock.step(time.Minute)
	w.eventually("the other job fires for all tenants", func() bool { return len(seen.all()) == 100 })
	w.eventually("the hung job is reported", func() bool {
		h := r.Health(context.Background())
		return h.Ready && h.State == "stuck" && strings.Contains(h.Reason, "job hung") && h.Parts[0].State == "stuck" && h.Parts[1].State == "running"
	})
	w.clock.step(time.Minute)
	w.eventually("the other job fires again", func() bool { return len(seen.all()) == 200 })
	if n := queryValue[int](w, `SELECT count(*) FROM daybook.schedule_firings WHERE job = 'hung'`); n != 1 {
		t.Errorf("got %d firings of the hung job, want 1", n)
	}
	close(release)
	w.waitUntilIdle()
	stop()
	if h := r.Health(context.Background()); h.Ready || h.Reason != "call Run" {
		t.Errorf("after Run: got health %+v, want not ready", h)
	}
}

func numberedTenants(n int) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) {
		var list []string
		for i := range n {
			list = append(list, fmt.Sprint("t", i))
		}
		return list, nil
	}
}

// With five runners, each slot fires once. That includes fifty tenants with hashed minutes.
func TestFiveRunners(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	var seen callLog
	for range 5 {
		w.start(w.runner(w.config(), schedule.Job{Name: "one", Cron: "30 2 * * *", Missed: schedule.Once, Run: seen.run}, schedule.Job{Name: "each", Cron: "H 3 * * *", Missed: schedule.Once, Tenants: numberedTenants(50), Run: seen.run}))
	}
	w.waitForSchedules(51)
	w.clock.set(at(2*time.Hour + 30*time.Minute))
	w.waitUntilIdle()
	if got := seen.text(); got != "one@9000#1" {
		t.Errorf("got calls %s, want one@9000#1", got)
	}
	for minute := range 60 {
		w.clock.set(at(3*time.Hour + time.Duration(minute)*time.Minute))
		if minute%10 == 9 {
			w.waitUntilIdle()
		}
	}
	got := seen.all()[1:]
	var want []string
	for i := range 50 {
		tenant := fmt.Sprint("t", i)
		want = append(want, fmt.Sprintf("each%s@%d#1", tenant, 3*3600+60*hashMinute("each", tenant)))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("tenants fired\n got %v\nwant %v", got, want)
	}
}
