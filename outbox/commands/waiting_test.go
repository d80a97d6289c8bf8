package commands

import (
	"context"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// Commands of these types have no target.
type (
	charge struct{ N int }
	refund struct{ N int }
)

// handleProvider registers charge and refund with one handler.
func (f *fixture) handleProvider(handle func(ctx context.Context, n int) error, opts ...bus.TypeOption) {
	opts = append(opts, bus.WithoutKey())
	bus.Handle(f.bus, bus.TypeOf[charge]("provider.charge", opts...), func(ctx context.Context, c charge) (bus.Reply, error) {
		return bus.Reply{}, handle(ctx, c.N)
	})
	bus.Handle(f.bus, bus.TypeOf[refund]("provider.refund", opts...), func(ctx context.Context, c refund) (bus.Reply, error) {
		return bus.Reply{}, handle(ctx, c.N)
	})
}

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

func TestBacklogOfOneTypeLeavesRoomForOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const commands = 200
	f, clock := newFixture(t), new(testClock)
	var up atomic.Bool
	var succeeded [commands]atomic.Int64
	f.handleProvider(func(_ context.Context, n int) error {
		if !up.Load() {
			return bus.RetryAfter(time.Hour, errDown)
		}
		succeeded[n].Add(1)
		return nil
	})
	f.inTx(func(tx pgx.Tx) error {
		all := make([]bus.Command, commands)
		for n := range all {
			var err error
			if all[n], err = f.bus.Prepare(t.Context(), charge{n}); err != nil {
				return err
			}
		}
		return Enqueue(t.Context(), tx, all...)
	})
	cfg := Config{BatchSize: 10, RetryFor: 1000 * time.Hour, RetryClock: clock.now}
	stop := f.start(f.dispatcher(nil, cfg))
	f.awaitState(f.send(add{"other", 1}), bus.OperationDone)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	f.run(cfg)
	f.awaitState(f.send(add{"other", 2}), bus.OperationDone)
	up.Store(true)
	livetest.Eventually(t, "all commands are done", func() bool {
		clock.advance(time.Hour)
		return queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE state = 'done'") == commands+2
	})
	f.awaitCheckpoint()
	for n := range succeeded {
		if got := succeeded[n].Load(); got != 1 {
			t.Errorf("command %d succeeded %d times, want once", n, got)
		}
	}
}

// An undo ends the wait of its call, which is then refused.
func TestUndoEndsTheWaitOfItsCall(t *testing.T) {
	t.Parallel()
	f, clock := newSagaFixture(t), new(testClock)
	var up atomic.Bool
	var charges atomic.Int64
	chain, err := upcast.NewChain(reflect.TypeFor[charge](), eventstore.Msgpack, nil)
	livetest.Check(t, err)
	livetest.Check(t, f.bus.HandleCall("call", chain, func(context.Context, *bus.Command) (bus.Reply, error) {
		if !up.Load() {
			return bus.Reply{}, bus.RetryAfter(time.Hour, errDown)
		}
		charges.Add(1)
		return bus.Reply{}, nil
	}))
	calls := make([]flow.Command, 5)
	for n := range calls {
		calls[n] = f.newCommand(anything{"a"})
		calls[n].Type, calls[n].Target = "call", fmt.Sprint("anything-", n)
		calls[n].Data, err = eventstore.Msgpack.Marshal(charge{n})
		livetest.Check(t, err)
	}
	f.run(Config{RetryFor: 1000 * time.Hour, RetryClock: clock.now})
	f.insertAndEnqueue(calls...)
	f.awaitFailures(calls[4].ID, 1)
	undo := f.newUndo(calls[4], "4")
	f.closeSteps(calls[4])
	f.insertAndEnqueue(undo)
	f.awaitReply(undo, flow.ReplyDone)

	up.Store(true)
	clock.advance(time.Hour)
	for _, c := range calls[:4] {
		f.awaitReply(c, flow.ReplyDone)
	}
	if r := f.awaitReply(calls[4], flow.ReplyRefused); r.Code != CodeSagaOver || charges.Load() != 4 {
		t.Errorf("got code %q and %d charges, want %q and 4", r.Code, charges.Load(), CodeSagaOver)
	}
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
	old, err := NewDispatcher(f.pool, Local(f.store.Outbox()), bus.New(bus.Config{}, bus.Idempotent(f.store)), Config{WaitForHandler: wait, Lease: time.Hour})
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
	for n := range 2 {
		stop := f.start(f.dispatcher(nil, Config{}))
		f.awaitState(f.send(charge{n}), bus.OperationDone)
		livetest.Check(t, stop())
	}
	if first, second := <-starts, <-starts; second.Sub(first) < time.Second {
		t.Errorf("got %v between the calls, want at least 1s", second.Sub(first))
	}
}

// statementCounter is a pgx tracer that counts statements.
type statementCounter struct{ atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (c *statementCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (c *statementCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {
	c.Add(1)
}
func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*statementCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestWaitingCommandsCostNoStatements(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var idle, waiting statementCounter
	start := func(c *statementCounter) *fixture {
		f := newFixture(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = c }))
		f.failWith(bus.RetryAfter(time.Hour, errDown))
		f.handleProvider(func(context.Context, int) error { return nil }, bus.WithLimit(&bus.Limit{PerSecond: 0.001}))
		f.run(Config{RetryClock: new(testClock).now})
		f.awaitState(f.send(charge{}), bus.OperationDone)
		return f
	}
	start(&idle)
	f := start(&waiting)
	for n := range 5 {
		f.send(charge{n})
		f.awaitFailures(f.send(anything{fmt.Sprint(n)}), 1)
	}
	livetest.Eventually(t, "the waiting commands add no statement for a second", func() bool { // polling slows down after the last activity
		idle.Store(0)
		waiting.Store(0)
		time.Sleep(time.Second) // the period that is measured
		t.Logf("%d statements when idle, %d with waiting commands", idle.Load(), waiting.Load())
		return idle.Load() > 0 && waiting.Load() <= idle.Load()+16 // the leader makes one poll and one survey
	})
}
