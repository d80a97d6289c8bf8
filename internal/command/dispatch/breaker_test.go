package dispatch

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox/commands"
)

// sendAll enqueues the payloads from 0 to n-1 in one transaction.
func (f *fixture) sendAll(n int, payload func(n int) any) {
	f.t.Helper()
	all := make([]bus.Command, n)
	for i := range all {
		var err error
		all[i], err = f.bus.Prepare(f.t.Context(), payload(i))
		livetest.Check(f.t, err)
	}
	f.inTx(func(tx pgx.Tx) error { return commands.Enqueue(f.t.Context(), tx, all...) })
	f.store.Wake()
}

func (f *fixture) awaitDone(n int) {
	f.t.Helper()
	livetest.Until(f.t, f.pool, fmt.Sprint(n, " commands are done"), "SELECT count(*) = $1 FROM daybook.operations WHERE state = 'done'", n)
}

// stoppedClock returns a configuration under which only a test ends the waits of failed commands.
func stoppedClock(clock *testClock, workers int) Config {
	return Config{Workers: workers, RetryFor: time.Hour, RetryClock: clock.now, ExactRetryClock: true, Logger: slog.New(slog.DiscardHandler)}
}

// awaitStandstill waits until no command can start before the clock advances.
func (f *fixture) awaitStandstill(d *Dispatcher) {
	f.t.Helper()
	livetest.Eventually(f.t, "all commands wait", func() bool {
		waits, err := d.OnlyStepsWait(f.t.Context())
		return err == nil && waits
	})
}

func TestBreakerHoldsInThreeProcessesAndAcrossAChangeOfLeader(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const commands = 200
	f, clock := newFixture(t), new(testClock)
	var up atomic.Bool
	var failed atomic.Int64
	var succeeded [commands]atomic.Int64
	f.handleProvider(func(_ context.Context, n int) error {
		if !up.Load() {
			failed.Add(1)
			return errDown
		}
		succeeded[n].Add(1)
		return nil
	})
	first := f.dispatcher(nil, stoppedClock(clock, 8))
	stop := f.start(first)
	livetest.Eventually(t, "the first dispatcher leads", func() bool { return first.leaseWorker.Status().State == lease.Running })
	second := f.dispatcher(nil, stoppedClock(clock, 8))
	f.start(second)
	f.run(stoppedClock(clock, 8))
	f.sendAll(commands, func(n int) any { return charge{n} })
	f.awaitStandstill(second)
	livetest.Eventually(t, "Health names the breaker", func() bool {
		return strings.Contains(first.Health(t.Context()).Reason, `the circuit breaker of "provider.charge" is open`)
	})

	opening := failed.Load()
	for n := range int64(8) {
		if n == 4 {
			livetest.Check(t, stop())
		}
		clock.advance(time.Second)
		f.awaitStandstill(second)
		if probes := failed.Load() - opening; probes != n+1 {
			t.Fatalf("got %d calls in %d s through the open breaker, want one a second", probes, n+1)
		}
	}
	up.Store(true)
	clock.advance(time.Minute)
	f.awaitDone(commands)
	for n := range succeeded {
		if got := succeeded[n].Load(); got != 1 {
			t.Errorf("command %d succeeded %d times, want once", n, got)
		}
	}
}

func TestPoisonCommandsDoNotStopHealthyOnes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const poison, healthy = 100, 50
	f, clock := newFixture(t), new(testClock)
	f.handleProvider(func(_ context.Context, n int) error {
		if n < poison {
			return errDown
		}
		return nil
	})
	d := f.dispatcher(nil, stoppedClock(clock, 8))
	f.start(d)
	f.sendAll(poison+healthy, func(n int) any { return charge{n} })
	done := func() int { return queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE state = 'done'") }
	for seconds := 0; ; seconds++ {
		if f.awaitStandstill(d); done() == healthy {
			break
		} else if seconds == 6 {
			t.Fatalf("%d of %d healthy commands are done after %d s", done(), healthy, seconds)
		}
		clock.advance(time.Second)
	}
}

func TestRetryBudgetBoundsFailedRetries(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const poison = 300
	f, clock := newFixture(t), new(testClock)
	var waiting atomic.Bool
	var failed atomic.Int64
	waiting.Store(true)
	f.handleProvider(func(context.Context, int) error {
		if waiting.Load() {
			return bus.RetryAfter(time.Minute, errDown) // counts for neither the breaker nor the budget
		}
		failed.Add(1)
		return errDown
	})
	d := f.dispatcher(nil, stoppedClock(clock, 4))
	f.start(d)
	f.sendAll(poison, func(n int) any { return charge{n} })
	f.awaitStandstill(d)
	waiting.Store(false)
	clock.advance(time.Minute)
	f.awaitStandstill(d)
	if n := failed.Load(); n < 100 || n > 105 {
		t.Errorf("%d of %d due retries ran at once, want the budget of 100 and those that were running", n, poison)
	}
	if _, next := d.NextRetry(); !next.After(clock.now()) {
		t.Errorf("the next retry is at %v, want a time after %v", next, clock.now())
	}
}
