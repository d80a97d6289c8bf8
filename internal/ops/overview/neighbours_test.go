package overview

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func secondsAgo(n int) time.Time { return time.Unix(1e9-int64(n), 0) }

// wantOnly expects one problem with a text, or none if that is empty.
func wantOnly(t *testing.T, name string, r Reading, label, want string) {
	t.Helper()
	r.At = secondsAgo(0)
	r.diagnose()
	switch got := append(r.Attention(), r.Suspicions()...); {
	case want == "" && len(got) == 0:
	case want == "" || len(got) != 1 || !strings.Contains(got[0].Summary, want) || strings.Contains(got[0].Summary+got[0].Remedy, "secret"):
		t.Errorf("%s: got %+v, want %q", name, got, want)
	case got[0].Label() != label:
		t.Errorf("%s: got the label %s, want %s", name, got[0].Label(), label)
	}
}

func TestProcessThatFailsBesideAHealthyOne(t *testing.T) {
	t.Parallel()
	// tried returns the attempts between two numbers of seconds ago.
	tried := func(step string, bad, good int64, from, to int) report.Result {
		r := report.Result{Work: report.Work{Kind: report.CommandWork, Name: "mail", Step: step}, Counts: report.Counts{Failed: bad, Succeeded: good}}
		if good > 0 {
			r.ProgressSince = secondsAgo(from)
			r.Progress = secondsAgo(to)
		}
		if bad > 0 {
			r.Trouble = &report.Trouble{Since: secondsAgo(from), Counts: r.Counts}
			r.LastError = &report.Failure{Cause: report.HandlerError, Error: "secret", At: secondsAgo(to)}
		}
		return r
	}
	const first, later = report.FirstAttempt, report.LaterAttempt
	type results = []report.Result
	for name, c := range map[string]struct {
		own, others results
		want        string
	}{
		"the other repeats all": {results{tried(first, 69, 0, 60, 1), tried(later, 69, 0, 60, 1)}, results{tried(later, 0, 69, 59, 0)},
			"Process web/1 fails where the others succeed: command type mail has failed in 138 of its 138 attempts there, and in 0 of 69 elsewhere."},
		"most attempts fail":    {results{tried(first, 70, 30, 60, 1)}, results{tried(later, 1, 69, 59, 0)}, "70 of its 100"},
		"nothing is repeated":   {results{tried(first, 40, 0, 60, 1)}, results{tried(first, 0, 40, 60, 0)}, "40 of its 40"},
		"the provider is down":  {own: results{tried(first, 69, 0, 60, 1)}, others: results{tried(later, 69, 0, 59, 0)}},
		"the provider is flaky": {own: results{tried(first, 6, 4, 60, 1)}, others: results{tried(later, 0, 6, 59, 0)}},
		"it gets only bad commands": {own: results{tried(later, 40, 0, 60, 1)},
			others: results{tried(first, 5, 9000, 60, 0), tried(later, 9, 4, 60, 0)}},
		"every first attempt fails": {own: results{tried(first, 90, 0, 60, 0), tried(later, 0, 40, 60, 1)}, others: results{tried(later, 0, 50, 59, 0)}},
		"an outage has ended":       {own: results{tried(first, 69, 0, 60, 40)}, others: results{tried(later, 0, 69, 39, 30)}},
		"an outage has just begun":  {own: results{tried(first, 69, 0, 20, 0)}, others: results{tried(later, 0, 69, 200, 30)}},
		"a new process warms up":    {own: results{tried(first, 69, 0, 9, 0)}, others: results{tried(later, 0, 69, 9, 0)}},
		"it is alone":               {own: results{tried(first, 69, 0, 60, 1)}},
	} {
		r := Reading{Processes: []report.Process{
			{Host: "web", PID: 1, State: report.Alive, Attempts: c.own}, {Host: "web", PID: 2, State: report.Alive, Attempts: c.others},
		}}
		wantOnly(t, name, r, "warning", c.want)
		r.Processes[0].State = report.Stopped
		wantOnly(t, name+", stopped", r, "", "")
	}
}

func TestFailingWorkerNamesItsProcessBesideAHealthyOne(t *testing.T) {
	t.Parallel()
	failing := report.Worker{Kind: report.Append, FailingSince: secondsAgo(60), LastError: &report.Failure{Cause: report.ReadOnly, At: secondsAgo(1)}}
	wantOnly(t, "appends", Reading{Processes: []report.Process{
		{Host: "web", PID: 1, State: report.Alive, Workers: []report.Worker{failing}},
		{Host: "web", PID: 2, State: report.Alive, Workers: []report.Worker{{Kind: report.Append, Progress: secondsAgo(1)}}},
	}}, "critical", "This happens only in process web/1.")
}

func TestProcessThatKeepsDying(t *testing.T) {
	t.Parallel()
	ran := func(state, build string, from, to int) report.Process {
		return report.Process{Host: "web", PID: from, State: state, Build: build, Started: secondsAgo(from), Seen: secondsAgo(to)}
	}
	lost := func(from, to int) report.Process { return ran(report.Lost, "a", from, to) }
	stopped := func(from, to int) report.Process { return ran(report.Stopped, "a", from, to) }
	type processes = []report.Process
	for name, c := range map[string]struct {
		processes processes
		want      string
	}{
		"every 15 seconds": {processes{lost(9000, 70), lost(65, 55), lost(50, 40), ran(report.Alive, "a", 35, 25)},
			"A process keeps dying: it has ended without a shutdown 3 times in 1m, last as web/50."},
		"every 20 minutes":        {processes{lost(4000, 3000), lost(2990, 1800), lost(1790, 600), ran(report.Alive, "a", 590, 1)}, "3 times in 50m"},
		"two kills of both":       {processes: processes{lost(9000, 70), lost(9000, 70), lost(65, 40), lost(65, 40)}},
		"a deployment that kills": {processes: processes{lost(9000, 70), lost(8990, 60), lost(8980, 50), lost(8970, 40)}},
		"three such deployments":  {processes: processes{lost(9000, 70), ran(report.Lost, "b", 65, 55), ran(report.Lost, "c", 50, 40)}},
		"clean restarts":          {processes: processes{stopped(9000, 70), stopped(65, 55), stopped(50, 40)}},
		"it has survived":         {processes: processes{lost(9000, 80), lost(75, 65), lost(60, 50), ran(report.Alive, "a", 45, 1)}},
		"it was removed":          {processes: processes{lost(9000, 170), lost(165, 155), lost(150, 140)}},
	} {
		wantOnly(t, name, Reading{Processes: append(c.processes, ran(report.Alive, "a", 9000, 1))}, "suspicion", c.want)
	}
}

func TestDeadLetterExplainsTheDeathsThatItCaused(t *testing.T) {
	t.Parallel()
	const dying = "A process keeps dying: it has ended without a shutdown 3 times in 1m, last as web/0."
	for name, c := range map[string]struct {
		failure string
		age     time.Duration
		want    string
	}{
		"the killer":      {crash.ErrKilled.Error(), 10 * time.Second, "Consumer stock has 1 dead letter. As a result: a process has died 3 times in 1m."},
		"an older killer": {crash.ErrKilled.Error(), time.Minute, dying},
		"another failure": {"out of stock", 10 * time.Second, dying},
	} {
		stock := Consumer{Name: "stock", Version: 1, Kind: registry.Inbox, State: Running, DeadLetters: Backlog{Count: 1, Age: c.age}}
		stock.failure.text = c.failure
		r := Reading{At: secondsAgo(0), Consumers: []Consumer{stock}}
		for _, seen := range []int{70, 55, 40} {
			r.Processes = append(r.Processes, report.Process{Host: "web", State: report.Lost, Started: secondsAgo(seen + 10), Seen: secondsAgo(seen)})
		}
		r.Processes = append(r.Processes, report.Process{Host: "web", State: report.Alive, Started: secondsAgo(20), Seen: secondsAgo(1)})
		r.diagnose()
		if got := r.Problems[len(r.Problems)-1].Summary; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestChanceMakesNoStreak(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const seed, orders, kept = 1, 1000, 300
	random := rand.New(rand.NewPCG(seed, 0))
	for _, abandoned := range []float64{0.25, 0.7, 0.95} {
		var fates []fate
		for n := range orders {
			f := fate{began: int64(n), outcome: "completed"}
			if random.Float64() < abandoned {
				f.outcome = "refusal pay"
			}
			fates = append(fates, f)
			if s := findStreak(fates[max(n-kept, 0):]); s.isUnusual() {
				t.Fatalf("seed %d, share %v: order %d ends a streak of %d", seed, abandoned, n, s.length())
			}
		}
	}
}
