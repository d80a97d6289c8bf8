package projection

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func (w *fixture) waiter() *Waiter { return NewWaiter(w.pool, WaiterConfig{}) }

// queryCounter counts the queries of one goroutine.
type queryCounter struct {
	db      Querier
	queries int
}

func (c *queryCounter) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	c.queries++
	return c.db.Query(ctx, sql, args...)
}

// waitBriefly returns the error of a wait that must end after its first few polls.
func (w *fixture) waitBriefly(token eventstore.Token, in ...Named) error {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), waitTimeout)
	defer cancel()
	db := &queryCounter{db: w.pool}
	err := NewWaiter(db, WaiterConfig{}).WaitFor(ctx, token, in...)
	if db.queries > 20 || ctx.Err() != nil {
		w.t.Errorf("got %v after %d queries, want an immediate result", err, db.queries)
	}
	return err
}

// A wait does not depend on positions that were allocated but never committed.
func TestWaitIgnoresUnusedPositions(t *testing.T) {
	t.Parallel()
	v := counts("lost_race")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	token := w.append("s", added{1})
	for range 5 {
		if _, err := w.store.Append(t.Context(), eventstore.To(stream("s"), eventstore.NoStream, encode(t, added{2})...)); !errors.Is(err, eventstore.ErrConflict) {
			t.Fatalf("got %v, want ErrConflict", err)
		}
		w.exec("SELECT nextval('daybook.log_position')")
	}
	w.wait(token, v)
}

// A wait succeeds even if the projection has never handled an event.
func TestWaitForUnhandledEvent(t *testing.T) {
	t.Parallel()
	v := counts("nothing_to_do")
	w := newFixture(t, v)
	if err := w.waiter().WaitFor(t.Context(), eventstore.Token{}, v); err != nil { // the zero token needs no runner
		t.Fatal(err)
	}
	w.start(w.runner(Config{Lease: time.Hour}, v)) // no renewal or new term moves the checkpoint
	for range 20 {
		w.wait(w.append("s", other{"x"}), v)
	}
}

// A handler that waits for its own projection gets an error immediately, and the projection continues.
func TestWaitInsideItsOwnHandler(t *testing.T) {
	t.Parallel()
	var w *fixture
	var self Projection
	answers := make(chan error, 1)
	self = loggingProjection("selfish", func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 1 {
			token := w.append("s", added{2})
			answers <- w.waiter().WaitFor(ctx, token, self)
		}
		return nil
	})
	w = newFixture(t, self)
	w.append("s", added{1})
	w.start(w.runner(Config{}, self))
	select {
	case err := <-answers:
		if !errors.Is(err, ErrInsideHandler) {
			t.Errorf("the handler got %v, want ErrInsideHandler", err)
		}
	case <-time.After(waitTimeout):
		t.Fatal("the handler is deadlocked")
	}
	livetest.Eventually(t, "the projection continues", func() bool { return len(loggedValues(w, "selfish")) == 2 })
}

// A read with a token returns a row that is at least as new as the token, even under concurrent writes.
func TestTokenReadIsNeverStale(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("fresh")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	var all sync.WaitGroup
	for n := range 4 {
		all.Go(func() {
			id := fmt.Sprint("s", n)
			for i := int64(1); i <= 25; i++ {
				token := w.append(id, added{1})
				row, err := v.Get(t.Context(), w.pool, id, AtLeast(token), Within(waitTimeout))
				if err != nil || row.Events < i {
					t.Errorf("after event %d of %s: got %+v, %v; want an up-to-date row", i, id, row, err)
					return
				}
			}
		})
	}
	all.Wait()
}

func TestStaleErrorReportsLag(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("stale")
	w := newFixture(t, v)
	w.append("s", added{1})
	token := w.append("s", added{2})
	var e *StaleError
	var limit time.Duration
	livetest.Eventually(t, "the error reports that the view is idle", func() bool {
		limit += 100 * time.Millisecond // until it is long enough for one poll
		_, err := v.Get(t.Context(), w.pool, "s", AtLeast(token), Within(limit))
		e = mustBe[*StaleError](t, err)
		return e.Idle
	})
	if !errors.Is(e, context.DeadlineExceeded) || e.Projection != "stale" || e.Want != token.Marks()[0].Position || e.Have != (eventstore.Position{}) || e.Behind != e.Want.Ordinal() {
		t.Errorf("got %+v, want a timeout with the token's position and no progress", e)
	}
	if !strings.Contains(e.Error(), "no process runs it: is App.Run running with the Projections role?") {
		t.Errorf("%q does not report that no process runs the view", e)
	}
	w.exec("UPDATE daybook.segments SET owner = 'other', expires_at = clock_timestamp() + interval '1 hour'")
	e = mustBe[*StaleError](t, func() error {
		_, err := v.Get(t.Context(), w.pool, "s", AtLeast(token), Within(limit))
		return err
	}())
	if e.Idle || strings.Contains(e.Error(), "Runner.Run") {
		t.Errorf("%q reports that no process runs the view, but one holds the lease", e)
	}
}

func TestUnreachableTokenFailsImmediately(t *testing.T) {
	t.Parallel()
	v := counts("unmet")
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	token := w.append("s", added{1})
	w.wait(token, v)
	beyond := eventstore.MakeToken(token.Epoch(), eventstore.Mark{Partition: 3, Position: eventstore.PositionAt(1 << 40)})
	foreign := eventstore.MakeToken(uuid.New(), token.Marks()...)
	mustBe[*eventstore.HistoryError](t, w.waitBriefly(beyond, v))
	mustBe[*eventstore.HistoryError](t, w.waitBriefly(foreign, v))
	mustBe[*NotInstalledError](t, w.waiter().WaitFor(t.Context(), token, counts("unknown")))
	mustBe[*eventstore.InvalidError](t, w.waiter().WaitFor(t.Context(), token, v, View[string, count]{Name: "x", Version: 1, StoreSchema: "elsewhere"}))
}

type waitObserver struct {
	eventstore.NopObserver
	mu  sync.Mutex
	all []eventstore.WaitObservation
	n   int
}

func (o *waitObserver) ObserveWait(w eventstore.WaitObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all = append(o.all, w)
}

func (o *waitObserver) ObserveBatch(b eventstore.BatchObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.n += b.Events
}

func TestObserver(t *testing.T) {
	t.Parallel()
	v := counts("observed")
	w := newFixture(t, v)
	var o waitObserver
	w.start(w.runner(Config{Observer: &o}, v))
	if err := NewWaiter(w.pool, WaiterConfig{Observer: &o}).WaitFor(t.Context(), w.append("s", added{1}, added{2}), v); err != nil {
		t.Fatal(err)
	}
	livetest.Eventually(t, "the batch is observed, which happens after its commit", func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.n == 2
	})
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.n != 2 || len(o.all) != 1 || o.all[0].Consumers[0] != "observed" || o.all[0].Err != nil || o.all[0].Duration <= 0 {
		t.Errorf("observed %d events and the waits %+v, want 2 events and one successful wait", o.n, o.all)
	}
}

func TestWaitOnALostConnectionIsUnavailable(t *testing.T) {
	t.Parallel()
	v := counts("lost")
	w := newFixture(t, v)
	token := w.append("a", added{1})
	conn, err := pgx.ConnectConfig(t.Context(), w.pool.Config().ConnConfig)
	livetest.Check(t, err)
	defer conn.Close(t.Context())
	w.exec("SELECT pg_terminate_backend($1, 60000)", conn.PgConn().PID())
	if _, err := v.Get(t.Context(), conn, "a", AtLeast(token)); !errors.Is(err, eventstore.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}
