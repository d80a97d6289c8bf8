package overview

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// troubledReading has five problems that a cause in the server can explain, and two that it cannot.
func troubledReading() Reading {
	now := time.Unix(1e9, 0)
	since := now.Add(-2 * time.Minute)
	failing := func(name string, cause report.Cause) report.Worker {
		return report.Worker{Kind: report.Consumer, Name: name, Version: 1, FailingSince: since, LastError: &report.Failure{Cause: cause, At: now}}
	}
	timeouts := report.Counts{TimedOut: 240}
	pay := report.Result{Work: report.Work{Kind: report.CommandWork, Name: "pay"}, Counts: timeouts,
		Trouble: &report.Trouble{Counts: timeouts, Since: since}, LastError: &report.Failure{Cause: report.TooSlow, At: now}}
	behind := Backlog{Count: 5, Age: 2 * time.Minute}
	return Reading{At: now, Schema: "daybook",
		places: versions.Places{{Ref: registry.Ref{Name: "orders", Version: 1}, Home: "readmodels"}},
		Processes: []report.Process{{State: report.Alive, Results: []report.Result{pay},
			Workers: []report.Worker{failing("orders", report.Other), failing("denied", report.MissingPrivilege)}}},
		Consumers: []Consumer{
			{Name: "orders", Version: 1, Kind: registry.Projection, State: Running},
			{Name: "denied", Version: 1, Kind: registry.Projection, State: Running},
			{Name: "stock", Version: 1, Kind: registry.Projection, State: Running, Lag: behind, DeadLetters: Backlog{Count: 1}},
			{Name: "relay", Version: 1, Kind: registry.Relay, State: NoWorker, NoWorkerFor: 2 * time.Minute, Lag: behind},
		}}
}

func TestOneCauseHasOneLine(t *testing.T) {
	t.Parallel()
	lock := func(schema, table string, open time.Duration) func(*Reading) {
		return func(r *Reading) {
			r.Locks = []blocking.Hold{{Holder: blocking.Session{PID: 7, Open: open}, Waiters: []blocking.Session{{PID: 8}},
				Locks: []blocking.Lock{{Schema: schema, Table: table, Parent: table}}}}
		}
	}
	stall := func(r *Reading) { r.Log = Log{Blocker: &Blocker{PID: 8}, Stall: 2 * time.Minute} }
	standby := func(r *Reading) { r.Standbys = &blocking.Standbys{Names: "s1", Required: 1} }
	type setup = []func(*Reading)
	for name, c := range map[string]struct {
		setup setup
		lines string
	}{
		"standby":       {setup{standby, stall}, "standby_missing worker_failing dead_letters"},
		"locked table":  {setup{lock("daybook", "events", 0), stall}, "table_locked worker_failing dead_letters"},
		"locked view":   {setup{lock("readmodels", "orders_v1", 0)}, "table_locked worker_failing no_worker dead_letters lag"},
		"stalled head":  {setup{stall}, "safe_head_stalled worker_failing worker_failing no_worker dead_letters"},
		"full disk":     {setup{func(r *Reading) { r.diskFull = true }}, "disk_full worker_failing worker_failing work_failing dead_letters"},
		"read-only":     {setup{func(r *Reading) { r.readOnly = true }}, "writes_failing worker_failing worker_failing work_failing dead_letters"},
		"a recent lock": {setup{lock("daybook", "events", time.Second)}, "table_locked worker_failing worker_failing no_worker work_failing dead_letters lag"},
	} {
		before := troubledReading()
		before.diagnose()
		r := troubledReading()
		for _, apply := range c.setup {
			apply(&r)
		}
		r.diagnose()
		var lines []Kind
		for _, p := range r.Attention() {
			lines = append(lines, p.Kind)
		}
		if got := strings.Trim(fmt.Sprint(lines), "[]"); got != c.lines {
			t.Errorf("%s: got the lines %q, want %q", name, got, c.lines)
		}
		cause := r.Problems[0]
		for _, p := range before.Attention() {
			same := func(o Problem) bool { return o.Kind == p.Kind && o.Severity == p.Severity }
			if !slices.Contains(append(lines, cause.Explains...), p.Kind) || !slices.ContainsFunc(r.AllAttention(), same) {
				t.Errorf("%s: the kind %s is lost", name, p.Kind)
			}
		}
		if name == "standby" && r.Consumers[0].Reason != "see the problem standby_missing" {
			t.Errorf("%s: the projection has the reason %q", name, r.Consumers[0].Reason)
		}
		if quoted := strings.Contains(cause.Summary, "command type pay has timed out 240 of 240 times"); quoted == slices.Contains(lines, WorkFailing) {
			t.Errorf("%s: want the failing command exactly once: %q", name, cause.Summary)
		}
	}
}

func TestLockedWorkerNamesTheHolder(t *testing.T) {
	t.Parallel()
	r := troubledReading()
	r.Processes[0].Workers[0].LastError.Cause = report.Locked
	r.holds = []blocking.Hold{{Holder: blocking.Session{PID: 77, Application: "psql"}, Waited: 3 * time.Second}}
	r.diagnose()
	if p := r.Problems[0]; !strings.Contains(p.Summary, `process 77 (application "psql"`) || !strings.Contains(p.Remedy, "pg_terminate_backend(77)") {
		t.Errorf("got %+v, want the holder", p)
	}
}
