package overview

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestWorkThatKeepsFailing(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	ago := func(seconds time.Duration) time.Time { return now.Add(-seconds * time.Second) }
	// faults returns a result whose faults began and ended some seconds ago.
	faults := func(w report.Work, n, good int64, first, last time.Duration, cause report.Cause, object string) report.Result {
		counts := report.Counts{Succeeded: good, Failed: n}
		if cause == report.TooSlow || cause == report.PoolExhausted {
			counts = report.Counts{Succeeded: good, TimedOut: n}
		}
		return report.Result{
			Work: w, Counts: counts, Trouble: &report.Trouble{Since: ago(first), Counts: counts},
			LastError: &report.Failure{Cause: cause, Object: object, Error: "secret", At: ago(last)},
		}
	}
	healthy := func(w report.Work, n int64) report.Result {
		return report.Result{Work: w, Counts: report.Counts{Succeeded: n, Refused: n}, Progress: now}
	}
	var (
		pay     = report.Work{Kind: report.CommandWork, Name: "pay"}
		refund  = report.Work{Kind: report.CommandWork, Name: "refund"}
		read    = report.Work{Kind: report.ReadWork, Name: "orders"}
		enqueue = report.Work{Kind: report.StoreWork, Name: "enqueue"}
		appends = report.Work{Kind: report.StoreWork, Name: "append"}
	)
	const unknown, denied = report.HandlerError, report.MissingPrivilege
	type (
		results   = []report.Result
		processes = []results
	)
	for name, c := range map[string]struct {
		processes       processes
		consumer        State
		problems, first string
	}{
		"many refusals": {processes: processes{{healthy(pay, 9000)}}},
		"rare type beside a busy one": {processes: processes{{healthy(pay, 9000), faults(refund, 3, 0, 600, 120, unknown, "")}}, problems: "warning work_failing",
			first: "Command type refund has failed 3 of 3 times (100%) in 10m, last 2m ago."},
		"rare type in three processes": {
			processes: processes{{faults(refund, 1, 0, 50, 50, unknown, "")}, {faults(refund, 1, 0, 30, 30, unknown, "")}, {faults(refund, 1, 0, 9, 9, unknown, "")}},
			problems:  "warning work_failing", first: "Command type refund has failed 3 of 3 times (100%) in 50s."},
		"stray faults in three processes": {processes: processes{
			{faults(pay, 1, 5, 20, 20, unknown, "")}, {faults(pay, 1, 5, 9, 9, unknown, "")}, {faults(pay, 1, 5, 1, 1, unknown, "")}, {healthy(pay, 9000)},
		}},
		"one process of two": {processes: processes{{faults(pay, 40, 0, 20, 0, report.Panicked, "")}, {healthy(pay, 9000)}}, problems: "critical work_failing",
			first: "Command type pay has failed 40 of 40 times (100%) in 20s, only in process web/0, because its code panics."},
		"repaired in another process": {processes: processes{{faults(refund, 3, 0, 600, 120, unknown, "")}, {healthy(refund, 1)}}},
		"brief burst":                 {processes: processes{{faults(pay, 400, 0, 10, 0, unknown, "")}}},
		"past restart":                {processes: processes{{faults(pay, 400, 0, 200, 195, report.DatabaseUnavailable, "")}}},
		"small share":                 {processes: processes{{faults(pay, 50, 950, 40, 0, report.TooSlow, "")}}, problems: "warning work_failing", first: "Command type pay has timed out 50 of 1000 times (5%) in 40s."},
		"two causes":                  {processes: processes{{faults(pay, 4, 0, 40, 0, unknown, ""), faults(refund, 4, 0, 40, 0, unknown, "")}}, problems: "warning work_failing, warning work_failing"},
		"one cause": {
			processes: processes{{faults(pay, 40, 0, 9, 0, denied, "table streams"), faults(refund, 4, 0, 9, 0, denied, "table streams"), faults(appends, 44, 0, 9, 0, denied, "table streams")}},
			problems:  "critical work_failing [writes_failing]", first: "Command type pay has failed 40 of 40 times (100%) in 9s, like command type refund, because permission is denied for table streams."},
		"appends without commands": {processes: processes{{faults(appends, 4, 0, 9, 0, denied, "table totals")}}, problems: "warning work_failing [writes_failing]",
			first: "Appending events has failed 4 of 4 times (100%) in 9s, because permission is denied for table totals."},
		"leaked pool": {processes: processes{{faults(read, 40, 0, 20, 0, report.PoolExhausted, "4"), faults(enqueue, 9, 0, 20, 0, report.PoolExhausted, "4")}}, problems: "critical work_failing",
			first: "Reading projection orders has timed out 40 of 40 times (100%) in 20s, like enqueuing commands, because all 4 connections of the application's pool are in use."},
		"paused view": {processes: processes{{faults(read, 5, 0, 20, 0, report.ViewBehind, "orders")}}, consumer: Paused, problems: "warning paused [work_failing]",
			first: "Projection orders v1 is paused. Reading projection orders has failed 5 of 5 times (100%) in 20s."},
	} {
		for _, state := range []string{report.Alive, report.Stopped} {
			r := Reading{At: now}
			if c.consumer != "" {
				r.Consumers = []Consumer{{Name: "orders", Version: 1, Kind: "projection", State: c.consumer}}
			}
			for i, all := range c.processes {
				r.Processes = append(r.Processes, report.Process{Host: "web", PID: i, State: state, Results: all})
			}
			if state == report.Stopped {
				c.problems = ""
				c.first = ""
			}
			r.diagnose()
			var found []string
			for _, p := range r.Attention() {
				found = append(found, strings.TrimSuffix(fmt.Sprint(p.Severity, " ", p.Kind, " ", p.Explains), " []"))
				if p.Remedy == "" || strings.Contains(p.Summary+p.Remedy, "secret") {
					t.Errorf("%s: want a remedy, and no stored error outside Detail: %+v", name, p)
				}
			}
			if _, first := r.Headline(); strings.Join(found, ", ") != c.problems || c.first != "" && first != c.first {
				t.Errorf("%s, process %s: got %+v, want %q, %q", name, state, r.Problems, c.problems, c.first)
			}
		}
	}
}

func TestFailingStepJoinsTheLineOfItsCause(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	failing := func(step string) report.Result {
		counts := report.Counts{Failed: 5}
		return report.Result{
			Work: report.Work{Kind: report.StepWork, Name: "hire", Step: step}, Counts: counts,
			Trouble: &report.Trouble{Since: now.Add(-time.Minute), Counts: counts}, LastError: &report.Failure{Cause: report.HandlerError, At: now},
		}
	}
	breaker := func(commandType string) []Problem {
		return []Problem{{Severity: Warning, Kind: BreakerOpen, Subject: Subject{CommandType: commandType}}}
	}
	type results = []report.Result
	for name, c := range map[string]struct {
		results results
		others  []Problem
		want    string
	}{
		"a step and its undo":  {results{failing("deposit"), failing("deposit/undo")}, nil, "[work_failing]"},
		"two steps":            {results{failing("deposit"), failing("lock")}, nil, "[work_failing work_failing]"},
		"its breaker":          {results{failing("deposit"), failing("deposit/undo")}, breaker("saga.hire.v2.deposit"), "[breaker_open]"},
		"another breaker":      {results{failing("deposit")}, breaker("saga.hire.v2.deposits"), "[breaker_open work_failing]"},
		"undos that are stuck": {results{failing("deposit/undo")}, []Problem{{Severity: Critical, Kind: SagaStuck, Subject: Subject{Saga: "hire"}}}, "[saga_stuck]"},
	} {
		r := Reading{At: now, Problems: c.others, Processes: []report.Process{{State: report.Alive, Results: c.results}}}
		r.sumResults()
		r.checkResults()
		var kinds []Kind
		for _, p := range r.Problems {
			kinds = append(kinds, p.Kind)
		}
		if fmt.Sprint(kinds) != c.want {
			t.Errorf("%s: got %v, want %s", name, kinds, c.want)
		}
	}
}
