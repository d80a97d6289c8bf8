package dispatch

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

func TestLimitHoldsAcrossDispatchers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const commands, perSecond = 12, 50
	f := newFixture(t)
	var running, calls atomic.Int64
	var failed sync.Map
	release := make(chan struct{})
	f.handleProvider(func(ctx context.Context, n int) error {
		defer running.Add(-1)
		if calls.Add(1); running.Add(1) > 2 {
			t.Error("more than 2 commands run at once")
		}
		select {
		case <-release:
		case <-ctx.Done():
		}
		if _, again := failed.LoadOrStore(n, true); !again {
			return errDown
		}
		return nil
	}, bus.WithLimit(&bus.Limit{Concurrency: 2, PerSecond: perSecond}))
	for range 2 {
		f.run(Config{Workers: 2, BatchSize: 4})
	}
	var ids []uuid.UUID
	for n := range commands / 2 {
		ids = append(ids, f.send(charge{n}), f.send(refund{-n - 1}))
	}
	livetest.Eventually(t, "the limit is reached", func() bool { return running.Load() == 2 })
	f.awaitState(f.send(add{"other", 1}), bus.OperationDone) // the other dispatcher has claimed it

	began := time.Now()
	close(release)
	for _, id := range ids {
		f.awaitState(id, bus.OperationDone)
	}
	if took, least := time.Since(began), (2*commands-3)*time.Second/perSecond; took < least || calls.Load() != 2*commands {
		t.Errorf("got %d calls in %v, want %d in at least %v", calls.Load(), took, 2*commands, least)
	}
}

func TestAbandonedHandlerKeepsItsPlaceInTheLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var hanging atomic.Bool
	release := make(chan struct{})
	f.handleProvider(func(_ context.Context, n int) error {
		if hanging.Load() {
			t.Error("a command started beside the abandoned handler")
		} else if n == 1 {
			hanging.Store(true)
			defer hanging.Store(false)
			<-release
		}
		return nil
	}, bus.WithLimit(&bus.Limit{Concurrency: 1}))
	f.run(Config{Timeout: 500 * time.Millisecond})
	first, second := f.send(charge{1}), f.send(charge{2})
	f.awaitState(first, bus.OperationFailed)
	f.awaitState(f.send(charge{3}, bus.WithDeadline(time.Now().Add(100*time.Millisecond))), bus.OperationExpired)
	close(release)
	f.awaitState(second, bus.OperationDone)
}

func TestClaimantRunsALimitedTypeThatTheLeaderLacks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var running atomic.Int64
	var failed atomic.Bool
	const wait = 3 * time.Second
	f.handleProvider(func(context.Context, int) error {
		defer running.Add(-1)
		if running.Add(1) > 1 {
			t.Error("more than 1 command runs at once")
		}
		if !failed.Swap(true) {
			return bus.RetryAfter(wait, errDown) // outlasts WaitForHandler
		}
		return nil
	}, bus.WithLimit(&bus.Limit{Concurrency: 1, PerSecond: 20}))
	old, err := NewDispatcher(f.pool, Local(f.store.Outbox()), buses.New(buses.Config{}, bus.Idempotent(f.store)), Config{WaitForHandler: wait, Lease: time.Hour})
	livetest.Check(t, err)
	f.start(old)
	livetest.Eventually(t, "the old process leads", func() bool { return old.leaseWorker.Status().State == lease.Running })
	f.run(Config{})
	var ids []uuid.UUID
	for n := range 5 {
		ids = append(ids, f.send(charge{n}))
	}
	for _, id := range ids {
		f.awaitState(id, bus.OperationDone)
	}
}

func TestRateHoldsAcrossAChangeOfLeader(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	starts := make(chan time.Time, 2)
	f.handleProvider(func(context.Context, int) error { starts <- time.Now(); return nil }, bus.WithLimit(&bus.Limit{PerSecond: 1}))
	wantRateAcrossLeaders(t, starts, f)
}

// wantRateAcrossLeaders lets two dispatchers lead in turn, each for one call. A handler begins some time after its admission, so the
// second call is measured from when the first was sent.
func wantRateAcrossLeaders(t *testing.T, starts <-chan time.Time, f *fixture) {
	t.Helper()
	lead := func() (sent, started time.Time) {
		d := f.dispatcher(nil, Config{})
		stop := f.start(d)
		livetest.Eventually(t, "the dispatcher leads", func() bool { return d.leaseWorker.Status().State == lease.Running })
		sent = time.Now()
		f.awaitState(f.send(charge{}), bus.OperationDone)
		livetest.Check(t, stop())
		return sent, <-starts
	}
	sent, _ := lead()
	if _, started := lead(); started.Sub(sent) < time.Second {
		t.Errorf("the second call started %v after the first was sent, want at least 1s", started.Sub(sent))
	}
}

// otherProcess returns a fixture for the same store with a bus of its own.
func (f *fixture) otherProcess() *fixture {
	other, err := openFixture(f.t.Context(), f.pool)
	livetest.Check(f.t, err)
	f.t.Cleanup(other.store.Close)
	other.t = f.t
	return other
}

func TestLeaderWaitsForAKeeperThatHasCrashed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var early atomic.Bool
	allowed := queryValue[time.Time](f, `INSERT INTO daybook.command_types (type, keeper, kept_until, starts_at)
		VALUES ('provider.refund', gen_random_uuid(), now() + interval '500 ms', now() + interval '1500 ms') RETURNING starts_at`)
	f.handleProvider(func(context.Context, int) error {
		early.Store(queryValue[bool](f, "SELECT now() < $1", allowed))
		return nil
	}, bus.WithLimit(&bus.Limit{PerSecond: 1}))
	f.run(Config{})
	if f.awaitState(f.send(charge{}), bus.OperationDone); early.Load() {
		t.Error("a command started within one interval of the end of the lease")
	}
}

func TestKeeperThatCannotRenewCancelsItsHandlers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var running atomic.Int64
	var repaired atomic.Bool
	f.handleProvider(func(ctx context.Context, _ int) error {
		if repaired.Load() {
			return nil
		}
		running.Add(1)
		defer running.Add(-1)
		<-ctx.Done()
		return ctx.Err()
	}, bus.WithLimit(&bus.Limit{Concurrency: 1}))
	f.run(Config{Lease: time.Second, Timeout: time.Hour})
	id := f.send(charge{})
	livetest.Eventually(t, "the handler runs", func() bool { return running.Load() == 1 })
	f.exec("ALTER TABLE daybook.command_types ADD CONSTRAINT broken CHECK (keeper IS NULL) NOT VALID")
	livetest.Eventually(t, "the handler is cancelled", func() bool { return running.Load() == 0 })
	repaired.Store(true)
	f.exec("ALTER TABLE daybook.command_types DROP CONSTRAINT broken")
	f.awaitState(id, bus.OperationDone)
}

func TestBusyKeeperLetsNewerCodeRun(t *testing.T) {
	type chargeWithTip struct{ N, Tip int }
	for name, command := range map[string]any{"unknown type": refund{}, "unknown field": chargeWithTip{Tip: 1}} {
		t.Run(name, func(t *testing.T) {
			testscale.Long(t)
			t.Parallel()
			old := newFixture(t)
			newer := old.otherProcess()
			var running, calls atomic.Int64
			call := func() (bus.Reply, error) {
				defer running.Add(-1)
				if calls.Add(1); running.Add(1) > 1 {
					t.Error("more than 1 command runs at once")
				}
				time.Sleep(10 * time.Millisecond) // the duration of the call
				return bus.Reply{}, nil
			}
			limit := func() []bus.TypeOption {
				return []bus.TypeOption{bus.WithLimit(&bus.Limit{Concurrency: 1}), bus.WithoutKey()}
			}
			bus.Handle(old.bus, bus.TypeOf[charge]("provider.charge", limit()...), func(_ context.Context, c charge) (bus.Reply, error) {
				_, _ = old.trySend(c) // so that the keeper is never idle; it fails only at the end of the test
				return call()
			})
			shared := limit()
			bus.Handle(newer.bus, bus.TypeOf[chargeWithTip]("provider.charge", shared...), func(context.Context, chargeWithTip) (bus.Reply, error) { return call() })
			bus.Handle(newer.bus, bus.TypeOf[refund]("provider.refund", shared...), func(context.Context, refund) (bus.Reply, error) { return call() })
			old.run(Config{WaitForHandler: time.Hour})
			old.send(charge{})
			livetest.Eventually(t, "the old process keeps the limit", func() bool { return calls.Load() > 0 })
			newer.run(Config{})
			newer.awaitState(newer.send(command), bus.OperationDone)
		})
	}
}

func TestStoredBoundsFollowTheCode(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	newer := f.otherProcess()
	failing := func(context.Context, int) error { return bus.RetryAfter(time.Hour, errDown) }
	f.handleProvider(failing, bus.WithLimit(&bus.Limit{Concurrency: 3, PerSecond: 2.5}))
	newer.handleProvider(failing)
	const sql = "SELECT EXISTS (SELECT FROM daybook.command_types WHERE type = 'provider.charge' AND "
	cfg := Config{RetryFor: 1000 * time.Hour}
	stop := f.start(f.dispatcher(nil, cfg))
	f.send(charge{})
	livetest.Until(t, f.pool, "the bounds are stored", sql+"concurrency = 3 AND per_second = 2.5)")
	livetest.Until(t, f.pool, "the idle keeper gives up", sql+"keeper IS NULL AND starts_at IS NOT NULL)")
	livetest.Check(t, stop())
	newer.run(cfg)
	livetest.Until(t, f.pool, "the bounds are removed", sql+"concurrency IS NULL AND per_second IS NULL)")
}

func TestLimitOfTwoStoresIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	limit, first := bus.WithLimit(&bus.Limit{Concurrency: 1}), newFixture(t)
	for i, f := range []*fixture{first, first.otherProcess(), newFixture(t)} {
		f.handleProvider(func(context.Context, int) error { return nil }, limit)
		d := f.dispatcher(nil, Config{Logger: log.Logger()})
		f.start(d)
		livetest.Eventually(t, "the dispatcher runs", func() bool { return d.scheduler.Load() != nil })
		if got, want := strings.Count(log.String(), "code=limit-per-store subject=provider.charge"), i/2; got != want {
			t.Errorf("got %d findings with %d dispatchers, want %d", got, i+1, want)
		}
	}
}
