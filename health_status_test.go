package daybook

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestCancelledHealthCallDoesNotPostponeTheStatus(t *testing.T) {
	app := New(pgtest.New(t), Config{})
	defer app.Close()
	livetest.Check(t, app.Migrate(t.Context()))
	r, err := app.open(t.Context())
	livetest.Check(t, err)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if app.statusProblem(cancelled, r); !r.status.expires.IsZero() {
		t.Error("the cancelled call was cached as a reading")
	}
	if app.statusProblem(t.Context(), r); r.status.expires.IsZero() {
		t.Error("the complete call was not cached")
	}
}

func TestSlowReadingDoesNotEndAProblem(t *testing.T) {
	failing := overview.Reading{Problems: []overview.Problem{{Kind: overview.WorkFailing, Severity: overview.Critical}}}
	locked := overview.Reading{Problems: []overview.Problem{{Kind: overview.TableLocked, Severity: overview.Critical}}}
	slow := overview.Reading{Unknown: []overview.Part{overview.PartProcesses}}
	var cache statusCache
	now := time.Now()
	for _, step := range []struct {
		name    string
		after   time.Duration
		reading overview.Reading
		err     error
		problem bool
		keep    time.Duration
	}{
		{name: "a timeout", err: context.DeadlineExceeded, keep: statusUnknownFor},
		{name: "another error", err: errors.New("denied"), keep: statusQuietFor},
		{name: "a missing part", reading: slow, keep: statusUnknownFor},
		{name: "a problem", reading: failing, problem: true, keep: statusProblemFor},
		{name: "a missing part after it", after: time.Second, reading: slow, problem: true, keep: statusProblemFor},
		{name: "a part that stays missing", after: statusDoubtFor, reading: slow, keep: statusUnknownFor},
		{name: "a lock", reading: locked, problem: true, keep: statusProblemFor},
		{name: "a missing part after the lock", reading: slow, keep: statusUnknownFor},
		{name: "the problem again", reading: failing, problem: true, keep: statusProblemFor},
		{name: "its repair", keep: statusQuietFor},
	} {
		now = now.Add(step.after)
		cache.update(step.reading, step.err, now)
		if problem, keep := cache.problem.Load(), cache.expires.Sub(now); (problem != nil) != step.problem || keep != step.keep {
			t.Errorf("%s: got %+v for %s, want a problem: %t, for %s", step.name, problem, keep, step.problem, step.keep)
		}
	}
}
