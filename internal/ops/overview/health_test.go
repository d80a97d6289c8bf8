package overview

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestCancelledHealthCallDoesNotPostponeTheStatus(t *testing.T) {
	pool := pgtest.New(t)
	var cache StatusCache
	var latency pgsql.Latency
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if cache.Problem(cancelled, pool, pgsql.DefaultSchema, &latency); !cache.expires.IsZero() {
		t.Error("the cancelled call was cached as a reading")
	}
	if cache.Problem(t.Context(), pool, pgsql.DefaultSchema, &latency); cache.expires.IsZero() {
		t.Error("the complete call was not cached")
	}
}

func TestSlowReadingDoesNotEndAProblem(t *testing.T) {
	failing := Reading{Problems: []Problem{{Kind: WorkFailing, Severity: Critical}}}
	locked := Reading{Problems: []Problem{{Kind: TableLocked, Severity: Critical}}}
	slow := Reading{Unknown: []Part{PartProcesses}}
	var cache StatusCache
	now := time.Now()
	for _, step := range []struct {
		name    string
		after   time.Duration
		reading Reading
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
