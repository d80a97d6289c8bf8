package dispatch

import (
	"context"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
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

func TestBacklogOfOneTypeLeavesRoomForOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const total = 200
	f, clock := newFixture(t), new(testClock)
	var up atomic.Bool
	var succeeded [total]atomic.Int64
	f.handleProvider(func(_ context.Context, n int) error {
		if !up.Load() {
			return bus.RetryAfter(time.Hour, errDown)
		}
		succeeded[n].Add(1)
		return nil
	})
	f.inTx(func(tx pgx.Tx) error {
		all := make([]bus.Command, total)
		for n := range all {
			var err error
			if all[n], err = f.bus.Prepare(t.Context(), charge{n}); err != nil {
				return err
			}
		}
		return commands.Enqueue(t.Context(), tx, all...)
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
		return queryValue[int](f, "SELECT count(*) FROM daybook.operations WHERE state = 'done'") == total+2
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
	livetest.Check(t, inner.Of(f.bus).HandleCall("call", chain, func(context.Context, *bus.Command) (bus.Reply, error) {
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
	if r := f.awaitReply(calls[4], flow.ReplyRefused); r.Code != commands.CodeSagaOver || charges.Load() != 4 {
		t.Errorf("got code %q and %d charges, want %q and 4", r.Code, charges.Load(), commands.CodeSagaOver)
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

// However many commands wait, the leader reads its source, polls and surveys once a second.
func TestWaitingCommandsCostNoStatements(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const read, poll, survey = 4, 8, 13 // statements, with BEGIN and COMMIT
	var statements statementCounter
	f := newFixture(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = &statements }))
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	f.handleProvider(func(context.Context, int) error { return nil }, bus.WithLimit(&bus.Limit{PerSecond: 0.001}))
	f.run(Config{RetryClock: new(testClock).now})
	f.awaitState(f.send(charge{}), bus.OperationDone)
	sent := 0
	for _, pairs := range []int{1, 15} {
		for ; sent < pairs; sent++ {
			f.send(charge{sent})
			f.awaitFailures(f.send(anything{fmt.Sprint(sent)}), 1)
		}
		// Polling slows down after the last activity, and some seconds also have a clean-up or the renewal of the lease.
		livetest.Eventually(t, "a second has only one read, one poll and one survey", func() bool {
			statements.Store(0)
			time.Sleep(time.Second) // the period that is measured
			n := statements.Load()
			t.Logf("%d statements with %d waiting commands", n, 2*sent)
			return n >= survey && n <= read+poll+survey
		})
	}
}
