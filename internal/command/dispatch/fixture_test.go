package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// waitTimeout limits every wait in these tests. No wait should come close to it.
const waitTimeout = livetest.Timeout

// The test domain is a till, which records the numbers that are added to it, in order.

type event interface{ tillEvent() }

type added struct{ N int64 }

func (added) tillEvent() {}

type till struct{ Last int64 }

func (s till) Evolve(e event) till {
	if e, ok := e.(added); ok {
		s.Last = e.N
	}
	return s
}

var errNegative = errors.New("a till takes no negative numbers")

// add puts a number into a till; negative ones are refused.
type add struct {
	Till string
	N    int64
}

func (c add) Decide(till) ([]event, error) {
	if c.N < 0 {
		return nil, errNegative
	}
	return []event{added{c.N}}, nil
}

// put is like add, but its handler calls a test hook before and after the append.
type put struct {
	Till string
	N    int64
}

// anything is a command whose handler is set by the test.
type anything struct{ Text string }

var (
	addType      = bus.TypeOf[add]("till.add")
	putType      = bus.TypeOf[put]("till.put", bus.Target(func(c put) string { return "till-" + c.Till }))
	anythingType = bus.TypeOf[anything]("test.anything", bus.Target(func(c anything) string { return "anything-" + c.Text }), bus.WithoutKey())
	tillType     = aggregate.Define("till", till.Evolve, eventstore.NewCatalog(eventstore.TypeOf[added]("till.added")),
		aggregate.Refuses("negative", errNegative))
)

// fixture is a store in its own database, with a bus and a queue.
type fixture struct {
	t     testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
	bus   *bus.Bus
	tills *aggregate.Repository[till, event]
	queue *Queue

	mu     sync.Mutex
	handle func(ctx context.Context, c anything) (bus.Reply, error)
	hook   func(ctx context.Context, point string, c put) // called at atDeciding and atAppended
}

func newFixture(t testing.TB, opts ...pgtest.Option) *fixture {
	t.Helper()
	f, err := openFixture(t.Context(), pgtest.New(t, opts...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.store.Close)
	f.t = t
	return f
}

func openFixture(ctx context.Context, pool *pgxpool.Pool) (*fixture, error) {
	store, err := pgstore.New(ctx, pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	f := &fixture{pool: pool, store: store, tills: aggregate.NewRepository(store, tillType)}
	f.bus = buses.New(buses.Config{Logger: slog.New(slog.DiscardHandler)}, bus.Idempotent(store))
	bus.HandleAggregate(f.bus, addType, f.tills, func(c add) string { return c.Till }, add.Decide)
	bus.Handle(f.bus, putType, func(ctx context.Context, c put) (bus.Reply, error) {
		f.mu.Lock()
		hook := f.hook
		f.mu.Unlock()
		hook(ctx, atDeciding, c)
		if c.Till == hung {
			ctx = context.WithoutCancel(ctx)
		}
		result, err := f.tills.Handle(ctx, c.Till, add(c).Decide)
		hook(ctx, atAppended, c)
		return bus.Reply{Stream: tillType.Stream(c.Till), Version: result.Version, Token: result.Token}, err
	})
	bus.Handle(f.bus, anythingType, func(ctx context.Context, c anything) (bus.Reply, error) {
		f.mu.Lock()
		handle := f.handle
		f.mu.Unlock()
		return handle(ctx, c)
	})
	f.onPut(noPutHook)
	f.queue, err = NewQueue(pool, QueueConfig{Wake: store.Wake})
	return f, err
}

// hung is the till for which the handler of put appends even after its context has ended.
const hung = "hung"

// The points at which the handler of put calls its hook: before and after the append.
const (
	atDeciding = "deciding"
	atAppended = "appended"
)

func noPutHook(context.Context, string, put) {}

// onPut sets the hook that the handler of put calls before and after its append.
func (f *fixture) onPut(fn func(ctx context.Context, point string, c put)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hook = fn
}

// onAnything sets the handler for commands of type anything.
func (f *fixture) onAnything(fn func(ctx context.Context, c anything) (bus.Reply, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handle = fn
}

func (f *fixture) dispatcher(source Source, cfg Config) *Dispatcher {
	f.t.Helper()
	if source == nil {
		source = Local(f.store.Outbox())
	}
	d, err := NewDispatcher(f.pool, source, f.bus, cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	return d
}

// start runs d until stop is called, or the test ends.
func (f *fixture) start(d *Dispatcher) (stop func() error) {
	f.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	var once sync.Once
	var err error
	stop = func() error {
		once.Do(func() {
			cancel()
			select {
			case err = <-done:
			case <-time.After(waitTimeout):
				err = errors.New("Run did not end")
				f.t.Error(err)
			}
		})
		return err
	}
	f.t.Cleanup(func() { _ = stop() })
	return stop
}

// run starts a dispatcher with the local source, and fails the test if Run returns an error.
func (f *fixture) run(cfg Config) {
	f.t.Helper()
	stop := f.start(f.dispatcher(nil, cfg))
	f.t.Cleanup(func() {
		if err := stop(); err != nil {
			f.t.Error(err)
		}
	})
}

func (f *fixture) send(payload any, opts ...bus.SendOption) uuid.UUID {
	f.t.Helper()
	id, err := f.trySend(payload, opts...)
	if err != nil {
		f.t.Fatal(err)
	}
	return id
}

func (f *fixture) trySend(payload any, opts ...bus.SendOption) (uuid.UUID, error) {
	c, err := f.bus.Prepare(context.Background(), payload, opts...)
	if err != nil {
		return uuid.Nil, err
	}
	return f.queue.Enqueue(context.Background(), c)
}

// awaitState waits until an operation finishes, and checks its final state.
func (f *fixture) awaitState(id uuid.UUID, want bus.OperationState) bus.Operation {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	var last bus.Operation
	for o, err := range f.queue.Watch(ctx, "", id) {
		if err != nil {
			f.t.Fatalf("operation %s: %v; last status %+v", id, err, last)
		}
		last = o
	}
	if last.State != want {
		f.t.Errorf("operation %s finished as %q (%s: %s), want %q", id, last.State, last.Code, last.Reason, want)
	}
	return last
}

// numbers returns the numbers in a till, in order.
func (f *fixture) numbers(id string) (got []int64) {
	f.t.Helper()
	for e, err := range f.store.ReadStream(context.Background(), tillType.Stream(id), eventstore.Range{}) {
		if err != nil {
			f.t.Fatal(err)
		}
		var a added
		if err := eventstore.Msgpack.Unmarshal(e.Data, &a); err != nil {
			f.t.Fatal(err)
		}
		got = append(got, a.N)
	}
	return got
}

// wantNumbers checks that a till has the numbers 1 to n, each once and in order.
func (f *fixture) wantNumbers(id string, n int) {
	f.t.Helper()
	got := f.numbers(id)
	want := make([]int64, n)
	for i := range want {
		want[i] = int64(i + 1)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.t.Errorf("till %s has %v, want 1 to %d", id, got, n)
	}
}

func (f *fixture) exec(sql string, args ...any) int64 {
	f.t.Helper()
	return livetest.Exec(f.t, f.pool, sql, args...)
}

func queryValue[T any](f *fixture, sql string, args ...any) T {
	f.t.Helper()
	return livetest.QueryValue[T](f.t, f.pool, sql, args...)
}

// replies returns the replies on a topic by command ID. A duplicate reply fails the test.
func (f *fixture) replies(topic string) map[uuid.UUID]commands.Reply {
	f.t.Helper()
	replies := map[uuid.UUID]commands.Reply{}
	for after := (eventstore.Position{}); ; {
		page, err := f.store.Outbox().ReadPage(context.Background(), protocol.OutboxQuery{
			Topic: topic, Partition: protocol.AllPartitions, After: after, Limit: 500,
		})
		if err != nil {
			f.t.Fatal(err)
		}
		for _, m := range page.Messages {
			id, r, err := commands.DecodeReply(m.RecordedEvent)
			if err == nil {
				r.Result, err = wire.RevealResult(id, r.ContentType, r.Result)
			}
			if err != nil {
				f.t.Fatal(err)
			}
			if m.ID != ReplyID(id) {
				f.t.Errorf("the reply to %s has id %s, want %s", id, m.ID, ReplyID(id))
			}
			if _, twice := replies[id]; twice {
				f.t.Errorf("command %s has two replies", id)
			}
			replies[id] = r
		}
		if page.Through == after {
			return replies
		}
		after = page.Through
	}
}

// inTx runs f in a transaction and commits it.
func (f *fixture) inTx(fn func(tx pgx.Tx) error) {
	f.t.Helper()
	if err := pgx.BeginFunc(context.Background(), f.pool, fn); err != nil {
		f.t.Fatal(err)
	}
}
