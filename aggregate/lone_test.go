package aggregate_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// commandTrips is a pgx tracer that counts the round trips of commands, and not those of the store's maintenance.
type commandTrips struct{ atomic.Int64 }

type countedKey struct{}

func (c *commandTrips) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	if ctx.Value(countedKey{}) != nil {
		c.Add(1)
	}
	return ctx
}

func (c *commandTrips) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries { // a shared batch does not have its callers' contexts
		if ctx.Value(countedKey{}) != nil || strings.Contains(q.SQL, "stream_id") {
			c.Add(1)
			break
		}
	}
	return ctx
}

func (*commandTrips) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*commandTrips) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*commandTrips) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// quietShop has shelves with one caller. other has no cache, and stands for another process.
type quietShop struct {
	t       *testing.T
	ctx     context.Context
	pool    *pgxpool.Pool
	store   *pgstore.Store
	trips   commandTrips
	shelves *aggregate.Repository[shelf, event]
	other   *aggregate.Repository[shelf, event]
}

func newQuietShop(t *testing.T) *quietShop {
	s := &quietShop{t: t, ctx: context.WithValue(t.Context(), countedKey{}, true), pool: pgtest.New(t)}
	config := s.pool.Config()
	config.ConnConfig.Tracer = &s.trips
	s.store = livetest.Store(t, livetest.Connect(t, config), pgstore.Config{MaxConns: 4})
	s.other = aggregate.NewRepository(s.store, shelfType)
	return s
}

// noRetry fails the test if a command uses one of its retries.
func (s *quietShop) noRetry() aggregate.RetryOption {
	return aggregate.WithRetry(aggregate.Retry{Sleep: func(context.Context, time.Duration) error {
		s.t.Error("the command has used a retry")
		return nil
	}})
}

// restart creates a new repository. It stocks four pens on each of the shelves, the last one without a read.
func (s *quietShop) restart(typ *aggregate.Type[shelf, event], ids ...string) {
	s.t.Helper()
	s.shelves = aggregate.NewRepository(s.store, typ, aggregate.WithCache(1<<20), s.noRetry())
	for _, id := range ids {
		for range 3 {
			s.want("a first command", id, stock("pen"), nil, 2, 1)
		}
		s.want("a command on a cache that has been right", id, stock("pen"), nil, 1, 1)
	}
}

func (s *quietShop) want(what, id string, decide func(shelf) ([]event, error), wantErr error, trips int64, attempts int) aggregate.Result[shelf] {
	s.t.Helper()
	s.trips.Store(0)
	result, err := s.shelves.Handle(s.ctx, id, decide)
	if got := s.trips.Load(); !errors.Is(err, wantErr) || got != trips || result.Attempts != attempts {
		s.t.Errorf("%s: got %v after %d round trips and %d decisions, want %v, %d and %d", what, err, got, result.Attempts, wantErr, trips, attempts)
	}
	return result
}

func (s *quietShop) writeElsewhere(id string, decide func(shelf) ([]event, error)) {
	s.t.Helper()
	must[aggregate.Result[shelf]](s.t)(s.other.Handle(s.t.Context(), id, decide))
}

func TestRoundTripsOfALoneCommand(t *testing.T) {
	t.Parallel()
	s := newQuietShop(t)
	s.restart(shelfType, "a", "b")
	for i := range 3 {
		s.trips.Store(0)
		_, err := aggregate.Transact(s.ctx, s.store, func(w *aggregate.Work) error {
			return errors.Join(s.shelves.In(w, "a").Decide(reserve("pen")), s.shelves.In(w, "b").Decide(stock("pen")))
		}, aggregate.WithIdempotencyKey(strconv.Itoa(i), aggregate.ForRequest(nil)))
		if got := s.trips.Load(); err != nil || i > 0 && got != 1 { // the first key may load the store's secret
			t.Errorf("a keyed transfer: got %v after %d round trips, want one", err, got)
		}
	}
	if got := s.want("a refusal", "a", reserve("ink"), errOutOfStock, 1, 1); got.Version != 7 || got.State.Stock["pen"] != 1 {
		t.Errorf("a refusal: got %+v, want one pen at version 7", got)
	}
	s.want("an empty decision", "a", nothing, nil, 1, 1)
	s.want("a command after those", "a", stock("pen"), nil, 1, 1)
	s.want("an append that is too large for a group", "a", stock(make([]string, 200)...), nil, 2, 1)

	s.restart(aggregate.Define("shelf", shelf.Evolve, shelfCatalog, aggregate.ClosedBy[reserved]()), "closing")
	s.want("a closing command", "closing", reserve("pen"), nil, 2, 1)
	s.want("a command on a closed stream", "closing", stock("pen"), eventstore.ErrStreamClosed, 1, 1)

	s.restart(shelfType)
	for range 4 {
		s.want("a command that alternates with another process", "shared", stock("pen"), nil, 2, 1)
		s.writeElsewhere("shared", stock("ink"))
	}
	for commands := 0; s.trips.Load() != 1; commands++ {
		if commands == 100 {
			t.Fatal("commands still read, although the other process has stopped")
		}
		s.trips.Store(0)
		must[aggregate.Result[shelf]](t)(s.shelves.Handle(s.ctx, "shared", stock("pen")))
	}
}

func TestStaleCacheNeverMisleadsALoneCommand(t *testing.T) {
	t.Parallel()
	s := newQuietShop(t)
	stale := func(id string) string {
		s.restart(shelfType, id)
		s.writeElsewhere(id, stock("ink"))
		return id
	}
	if got := s.want("an append", stale("append"), stock("ink"), nil, 3, 2); got.State.Stock["ink"] != 2 {
		t.Errorf("an append: got %+v, want both inks", got)
	}
	s.want("a refusal", stale("refusal"), reserve("ink"), nil, 3, 2)
	if got := s.want("an empty decision", stale("empty"), nothing, nil, 2, 2); got.Version != 5 {
		t.Errorf("an empty decision: got %+v, want version 5", got)
	}
	s.want("a panic", stale("panic"), func(state shelf) ([]event, error) {
		return stock(strconv.Itoa(1 / state.Stock["ink"]))(state)
	}, nil, 2, 2)

	stale("version")
	if _, err := s.shelves.Handle(s.ctx, "version", stock("pen"), aggregate.IfVersion(eventstore.Exactly(4))); !errors.Is(err, aggregate.ErrVersion) {
		t.Errorf("the cached version: got %v, want ErrVersion", err)
	}

	stale("read")
	receipt, err := aggregate.Transact(s.ctx, s.store, func(w *aggregate.Work) error {
		state, err := s.shelves.In(w, "read").State()
		w.SetResult([]byte(strconv.Itoa(state.Stock["ink"])))
		return errors.Join(err, s.shelves.In(w, "report").Create(stock("paper")))
	}, s.noRetry())
	if err != nil || string(receipt.Result) != "1" {
		t.Errorf("a stream that is only read: got %q inks and %v, want 1", receipt.Result, err)
	}

	s.restart(shelfType, "deleted")
	livetest.Exec(t, s.pool, `SELECT daybook.start_deletion('shelf-deleted', 'ann', 'test', NULL); SELECT daybook.delete_streams('{shelf-deleted}')`)
	if _, err := s.shelves.Handle(s.ctx, "deleted", stock("pen")); !errors.Is(err, eventstore.ErrStreamDeleted) {
		t.Errorf("a deleted stream: got %v, want ErrStreamDeleted", err)
	}

	// A failover loses the last event, and another process takes its version.
	s.restart(shelfType, "lost")
	s.want("a command before a failover", "lost", stock("glue"), nil, 1, 1)
	livetest.Exec(t, s.pool, `
		SET LOCAL session_replication_role = replica;
		DELETE FROM daybook.events WHERE stream_id = 'shelf-lost' AND version = 5;
		UPDATE daybook.streams s SET version = 4, last_event_id = (SELECT id FROM daybook.events WHERE stream_id = s.stream_id AND version = 4)
		 WHERE stream_id = 'shelf-lost'`)
	s.writeElsewhere("lost", stock("tape"))
	s.want("a command on a lost event", "lost", reserve("glue"), errOutOfStock, 3, 2)
}
