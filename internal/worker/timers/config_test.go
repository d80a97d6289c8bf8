package timers_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestConfigReportsAllErrors(t *testing.T) {
	t.Parallel()
	handle := func(context.Context, []timers.Timer) error { return nil }
	for _, good := range []timers.Config{{Queue: "q"}, {Queue: "q", Lease: 100 * time.Millisecond}, {Queue: "q", Ahead: -1, Poll: time.Hour, Batch: 1, Group: 1, Workers: 1}} {
		if _, err := timers.NewRunner(good, handle); err != nil {
			t.Errorf("valid Config %+v was rejected: %v", good, err)
		}
	}
	_, err := timers.NewRunner(timers.Config{
		Lease: time.Millisecond, Poll: -1, Timeout: -1, Retry: retry.Policy{Base: -1},
	}, handle)
	if err == nil {
		t.Fatal("NewRunner accepted an invalid Config")
	}
	for _, field := range []string{"Lease", "Poll", "Timeout", "Retry"} {
		if strings.Count(err.Error(), "Config."+field+": ") != 1 {
			t.Errorf("Config.%s is not named once in:\n%v", field, err)
		}
	}
}

// While the table is missing, the runner reports that it waits. It recovers when the table returns.
func TestRunnerWaitsForTheDatabase(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	execute(t, pool, createFiredSQL)
	execute(t, pool, `ALTER TABLE daybook.timers RENAME TO gone`)
	r := startRunner(t, pool, timers.Config{}, recordFirings(pool, ""))
	eventually(t, "the runner is waiting", func() bool { return queryValue[bool](t, pool, `SELECT true`) && r.Status().State == timers.Waiting })
	if h := r.Health(t.Context()); h.Ready || !strings.Contains(h.Reason, "timers") || h.State != "waiting" || h.Since.IsZero() {
		t.Errorf("got health %+v, want waiting and not ready", h)
	}
	execute(t, pool, `ALTER TABLE daybook.gone RENAME TO timers`)
	set(t, pool, nil, timers.Setting{Name: "x"})
	eventually(t, "the timer has fired", func() bool { return count(t, pool, "fired") == 1 })
	eventually(t, "the runner is ready", func() bool { return queryValue[bool](t, pool, `SELECT true`) && r.Health(t.Context()).Ready })
	if err := r.stop(); err != nil {
		t.Error(err)
	}
	if h := r.Health(t.Context()); h.Ready || h.State != "not running" || h.Reason == "" {
		t.Errorf("after Run: got health %+v, want not running", h)
	}
}
