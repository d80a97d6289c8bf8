package aggregate_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// groupGate is a pgx tracer that can stop group commits before they are sent, and counts the reads of events.
type groupGate struct {
	closed  atomic.Bool
	arrived chan *pgx.Conn
	pass    chan struct{}
	reads   atomic.Int64
}

func (g *groupGate) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	g.count(data.SQL)
	return ctx
}

func (g *groupGate) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	isGroup := slices.ContainsFunc(data.Batch.QueuedQueries, func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, "FOR NO KEY UPDATE SKIP LOCKED") })
	if !isGroup {
		for _, q := range data.Batch.QueuedQueries {
			g.count(q.SQL)
		}
	} else if g.closed.Load() {
		g.arrived <- conn
		<-g.pass
	}
	return ctx
}

func (g *groupGate) count(sql string) {
	if strings.Contains(sql, ".events") && !strings.Contains(sql, "INSERT") {
		g.reads.Add(1)
	}
}

func (*groupGate) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*groupGate) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*groupGate) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// open lets the stopped group and all later ones pass.
func (g *groupGate) open() {
	g.closed.Store(false)
	g.pass <- struct{}{}
}

// busyShop has shelves on a store that counts as busy, and the same shelves as another process sees them.
type busyShop struct {
	t       *testing.T
	pool    *pgxpool.Pool
	store   *pgstore.Store
	gate    *groupGate
	shelves *aggregate.Repository[shelf, event]
	other   *aggregate.Repository[shelf, event]
}

func newBusyShop(t *testing.T, routes ...eventstore.Route) *busyShop {
	s := &busyShop{t: t, pool: pgtest.New(t), gate: &groupGate{arrived: make(chan *pgx.Conn, 1), pass: make(chan struct{})}}
	config := s.pool.Config()
	config.ConnConfig.Tracer = s.gate
	traced := must[*pgxpool.Pool](t)(pgxpool.NewWithConfig(t.Context(), config))
	t.Cleanup(traced.Close)
	s.store = livetest.Store(t, traced, pgstore.Config{MaxConns: 8, Routes: routes})
	s.shelves = aggregate.NewRepository(s.store, shelfType, aggregate.WithCache(1<<20))
	s.other = aggregate.NewRepository(livetest.Store(t, s.pool, pgstore.Config{}), shelfType)

	var deciding, idle sync.WaitGroup
	for i := range 5 {
		deciding.Add(1)
		idle.Go(func() {
			_, _ = s.shelves.Handle(t.Context(), "idle"+strconv.Itoa(i), func(shelf) ([]event, error) {
				deciding.Done()
				<-t.Context().Done()
				return nil, nil
			})
		})
	}
	deciding.Wait()
	t.Cleanup(idle.Wait)
	t.Cleanup(func() { close(s.gate.pass) })
	return s
}

// answer is what the caller of a command gets.
type answer struct {
	aggregate.Result[shelf]
	err      error
	panicked any
}

// start runs a command on the shelf "hot", and returns once it has been decided for the first time. The previous command
// on that shelf is then queued in the store.
func (s *busyShop) start(ctx context.Context, decide func(shelf) ([]event, error), opts ...aggregate.HandleOption) <-chan answer {
	done := make(chan answer, 1)
	decided := make(chan struct{})
	signal := sync.OnceFunc(func() { close(decided) })
	go func() {
		defer signal() // a duplicate may be looked up first, and is then never decided
		var a answer
		defer func() {
			a.panicked = recover()
			done <- a
		}()
		a.Result, a.err = s.shelves.Handle(ctx, "hot", func(state shelf) ([]event, error) {
			defer signal()
			return decide(state)
		}, opts...)
	}()
	<-decided
	return done
}

// hold stops a group that stocks a pen on the shelf "hot", so that later commands wait behind it.
func (s *busyShop) hold() <-chan answer {
	s.gate.closed.Store(true)
	done := s.start(s.t.Context(), stock("pen"))
	<-s.gate.arrived
	return done
}

// awaitQueued returns when all commands that were started on the shelf "hot" are queued in the store.
func (s *busyShop) awaitQueued() {
	ctx, cancel := context.WithCancel(s.t.Context())
	done := s.start(ctx, nothing)
	cancel()
	<-done
}

// stored returns the shelf "hot" as folded from its events, and fails if its history ever lacks an item.
func (s *busyShop) stored() shelf {
	s.t.Helper()
	var state shelf
	for _, recorded := range history(s.t, s.store, "hot") {
		payload, err := shelfCatalog.Decode(recorded)
		livetest.Check(s.t, err)
		state = state.Evolve(payload.(event))
		for item, n := range state.Stock {
			if n < 0 {
				s.t.Fatalf("version %d leaves %d of %s", recorded.Version, n, item)
			}
		}
	}
	return state
}
