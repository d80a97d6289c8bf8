package dispatch

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestRequestedPausesUseNoRetries(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const retryFor = 15 * time.Minute
	pauses := func(n int, delay time.Duration) []error {
		return slices.Repeat([]error{bus.RetryAfter(delay, errDown)}, n)
	}
	for name, c := range map[string]struct {
		cfg    Config
		policy flow.Retry
		first  []error       // ordinary errors follow
		calls  int           // 0 if jitter decides it
		lasts  time.Duration // to the minute
	}{
		"default of an App": {cfg: Config{RetryFor: retryFor}, first: pauses(4, 5*time.Minute), lasts: 35 * time.Minute},
		"errors in between": {cfg: Config{RetryFor: retryFor}, first: slices.Repeat(append(pauses(1, time.Hour), errDown), 6), lasts: 6*time.Hour + retryFor},
		"quick attempts":    {first: pauses(9, time.Minute), calls: 14, lasts: 9 * time.Minute},
		"explicit Attempts": {cfg: Config{Attempts: 5, RetryFor: retryFor}, first: pauses(4, 5*time.Minute), calls: 5, lasts: 20 * time.Minute},
		"step's Attempts":   {policy: flow.Retry{Attempts: 3}, first: pauses(9, time.Minute), calls: 3, lasts: 2 * time.Minute},
		"step's Forever":    {policy: flow.Retry{Attempts: -1, Base: time.Second, Cap: time.Second}, first: pauses(3, time.Hour), lasts: 4 * time.Hour},
		"polling":           {cfg: Config{RetryFor: retryFor}, first: pauses(3600, time.Second), lasts: time.Hour + retryFor},
		"endless pauses":    {cfg: Config{RetryFor: retryFor}, first: pauses(1000, time.Hour), calls: 29, lasts: 28 * time.Hour},
		"empty pauses":      {first: pauses(1000, 0), calls: 5},
		"tiny pauses":       {first: pauses(1000, time.Millisecond), calls: 105},
	} {
		clock := new(testClock)
		c.cfg.RetryClock = clock.now
		c.cfg.ExactRetryClock = true
		d := f.dispatcher(nil, c.cfg)
		e := &entry{policy: c.policy}
		failures := append(c.first, errDown)
		for d.judgeFailure(e, failures[min(e.retry.failures, len(failures)-1)], false, false, false) != giveUp {
			clock.advance(e.retry.due.Sub(clock.now()))
		}
		if lasted := time.Duration(clock.elapsed.Load()); (lasted-c.lasts).Abs() >= time.Minute || c.calls != 0 && e.retry.failures != c.calls {
			t.Errorf("%s: given up after %v and %d calls, want %v and %d", name, lasted, e.retry.failures, c.lasts, c.calls)
		}
	}
}

func TestRequestedPausesSurviveARestart(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	clock := new(testClock)
	var calls atomic.Int64
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		switch n := calls.Add(1); {
		case n <= 4:
			return bus.Reply{}, bus.RetryAfter(5*time.Minute, errDown)
		case n <= 10:
			return bus.Reply{}, errDown
		}
		return bus.Reply{}, nil
	})
	cfg := Config{RetryFor: 15 * time.Minute, RetryClock: clock.now, ExactRetryClock: true}
	stop := f.start(f.dispatcher(nil, cfg))
	id := f.send(anything{"a"})
	for n := 1; n <= 4; n++ {
		f.awaitFailures(id, n)
		if n == 4 {
			livetest.Check(t, stop())
		}
		clock.advance(5 * time.Minute)
	}
	f.run(cfg)
	for n := 6; n <= 10; n++ { // the first ordinary error is retried at once
		f.awaitFailures(id, n)
		clock.advance(time.Minute)
	}
	f.awaitState(id, bus.OperationDone)
}
