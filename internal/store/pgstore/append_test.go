package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// concurrently runs f n times at once and returns the errors.
func concurrently(n int, f func(i int) error) []error {
	errs := make([]error, n)
	start := make(chan struct{})
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			<-start
			errs[i] = f(i)
		})
	}
	close(start)
	wg.Wait()
	return errs
}

func countMatching(errs []error, target error) int {
	n := 0
	for _, err := range errs {
		if errors.Is(err, target) {
			n++
		}
	}
	return n
}

// Each successful append stores one event, and the stream's version matches its last event.
func TestRacingAppendsOnOneStream(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id := newStream("race")
	for _, err := range concurrently(50, func(i int) error {
		_, err := store.Append(t.Context(), eventstore.To(id, eventstore.AnyVersion, newEvent(fmt.Sprint(i))))
		return err
	}) {
		if err != nil {
			t.Errorf("any version: %v", err)
		}
	}
	errs := concurrently(50, func(i int) error {
		_, err := store.Append(t.Context(), eventstore.To(id, eventstore.Exactly(50), newEvent(fmt.Sprint(50+i))))
		return err
	})
	if won, lost := countMatching(errs, nil), countMatching(errs, eventstore.ErrConflict); won != 1 || lost != 49 {
		t.Errorf("%d successes and %d conflicts, want 1 and 49: %v", won, lost, errs)
	}
	for _, err := range errs {
		var conflict *eventstore.ConflictError
		if errors.As(err, &conflict) && (conflict.Actual != 51 || conflict.Expected != eventstore.Exactly(50) || conflict.Stream != id) {
			t.Errorf("got conflict %+v, want this stream, expected version 50 and actual version 51", conflict)
		}
	}
	result := mustAppend(t, store, eventstore.To(id, eventstore.Exactly(51), newEvent("last")))
	list := streamEvents(t, store, id)
	if len(list) != 52 || result.Versions[id] != 52 {
		t.Fatalf("%d events, version %d, want 52", len(list), result.Versions[id])
	}
	for i, e := range list {
		if e.Version != eventstore.Version(i+1) {
			t.Fatalf("event %d has version %d", i+1, e.Version)
		}
	}
	if head := queryValue[int64](t, pool, `SELECT version FROM daybook.streams WHERE stream_id = $1`, id.String()); head != 52 {
		t.Errorf("got stream version %d, want 52", head)
	}
}

func TestRacingCreationsOfOneStream(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	for round := range 20 {
		id := newStream("new")
		errs := concurrently(16, func(i int) error {
			_, err := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, newEvent(fmt.Sprint(i))))
			return err
		})
		if won, lost := countMatching(errs, nil), countMatching(errs, eventstore.ErrConflict); won != 1 || lost != 15 {
			t.Fatalf("round %d: %d successes and %d conflicts, want 1 and 15: %v", round, won, lost, errs)
		}
	}
}

// The loser's statement began before the winner's commit, so its snapshot does not show the stream.
func TestBlockedCreationConflicts(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id := newStream("new")
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(id, eventstore.NoStream, newEvent("first"), newEvent("second")))
	lost := make(chan error, 1)
	go func() {
		_, err := store.Append(context.Background(), eventstore.To(id, eventstore.NoStream, newEvent("late")))
		lost <- err
	}()
	awaitBlocked(t, pool, 1)
	mustCommit(t, tx)
	var conflict *eventstore.ConflictError
	if err := <-lost; !errors.As(err, &conflict) || conflict.Actual != 2 {
		t.Errorf("got %v, want a conflict with version 2", err)
	}
}

// The unique index also rejects a plain INSERT that bypasses the streams table.
func TestDatabaseRejectsDuplicateVersion(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id := newStream("twice")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	_, err := pool.Exec(t.Context(), `INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
		VALUES (1, gen_random_uuid(), 0, $1, 'other.type', '')`, id.String())
	if err == nil || !strings.Contains(err.Error(), "23505") {
		t.Errorf("got %v, want a unique violation", err)
	}
}

func TestClosedStreamRefusesEventsOnly(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id, other := newStream("closed"), newStream("open")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true WHERE stream_id = $1`, id.String())
	for _, writes := range [][]eventstore.Write{
		{eventstore.To(id, eventstore.Exactly(1), newEvent("2"))},
		{eventstore.To(id, eventstore.AnyVersion, newEvent("2"))},
		{eventstore.To(id, eventstore.StreamExists, newEvent("2"))},
		{eventstore.To(other, eventstore.NoStream, newEvent("1")), eventstore.To(id, eventstore.Exactly(1), newEvent("2"))},
	} {
		var closed *eventstore.ClosedError
		if _, err := store.Append(t.Context(), writes...); !errors.As(err, &closed) || closed.Stream != id {
			t.Errorf("got %v, want a ClosedError of %s", err, id)
		}
	}
	var conflict *eventstore.ConflictError
	if _, err := store.Append(t.Context(), eventstore.To(id, eventstore.Exactly(7), newEvent("2"))); !errors.Is(err, eventstore.ErrStreamClosed) && !errors.As(err, &conflict) {
		t.Errorf("closed stream with a wrong version: got %v, want ErrStreamClosed or a conflict", err)
	}
	mustAppend(t, store, eventstore.Check(id, eventstore.Exactly(1)), eventstore.To(other, eventstore.NoStream, newEvent("1")))
	if got := streamEvents(t, store, id); len(got) != 1 {
		t.Errorf("got %d events in the closed stream, want 1", len(got))
	}
}

// A constraint rejects one row in the middle of the append.
func TestRejectedRowRollsBackAppend(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `ALTER TABLE daybook.events ADD CONSTRAINT no_forbidden CHECK (type <> 'forbidden')`)
	store := openStore(t, pool, pgstore.Config{MaxConns: 1})
	id := newStream("partly")
	bad := newEvent("2")
	bad.Type = "forbidden"
	for _, writes := range [][]eventstore.Write{
		{eventstore.To(id, eventstore.NoStream, newEvent("1"), bad, newEvent("3"))},
		{eventstore.To(newStream("whole"), eventstore.NoStream, newEvent("1")), eventstore.To(id, eventstore.AnyVersion, newEvent("1"), bad)},
	} {
		_, err := store.Append(t.Context(), writes...)
		if err == nil || !strings.Contains(err.Error(), "no_forbidden") {
			t.Fatalf("got %v, want the violation of no_forbidden", err)
		}
		if errors.Is(err, eventstore.ErrConflict) || errors.Is(err, postgres.ErrNoRange) || eventstore.IsRetryable(err) || errors.Is(err, eventstore.ErrUnconfirmed) {
			t.Errorf("got %v, want a plain, non-retryable error", err)
		}
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.events`); n != 0 {
		t.Errorf("got %d events stored, want 0", n)
	}
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1"))) // The pool's only connection is still usable.
}

// An append may exceed the size limit of a NOTIFY payload.
func TestLargeAppends(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	id := newStream("large")
	large := newEvent(strings.Repeat("é", 1<<19))
	large.Metadata.Tenant = strings.Repeat("t", 255)
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, large))
	mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), manyEvents(500)...))
	list := streamEvents(t, store, id)
	if len(list) != 501 || len(list[0].Data) != 1<<20 || list[0].Metadata.Tenant != large.Metadata.Tenant {
		t.Errorf("got %d events, the first of %d bytes, want 501 and 1 MiB", len(list), len(list[0].Data))
	}
}

// The time is truncated to microseconds, so it is never rounded up into the next day.
func TestAppendReturnsStoredTime(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	late := time.Date(2024, 12, 31, 23, 59, 59, 999_999_900, time.UTC)
	for name, cfg := range map[string]pgstore.Config{
		"database": {},
		"clock":    {Clock: func() time.Time { return late.In(time.FixedZone("east", 3600)) }},
	} {
		store := openStore(t, pool, cfg)
		one, many := newStream("time"), newStream("time")
		for _, writes := range [][]eventstore.Write{
			{eventstore.To(one, eventstore.NoStream, newEvent("1"))},
			{eventstore.To(one, eventstore.Exactly(1), newEvent("2"))},
			{eventstore.To(one, eventstore.AnyVersion, newEvent("3")), eventstore.To(many, eventstore.NoStream, newEvent("1"), newEvent("2"))},
		} {
			result := mustAppend(t, store, writes...)
			for _, w := range writes {
				list := streamEvents(t, store, w.Stream)
				if last := list[len(list)-1]; !last.RecordedAt.Equal(result.RecordedAt) || last.RecordedAt.Location() != time.UTC {
					t.Errorf("%s: returned %v, stored %v", name, result.RecordedAt, last.RecordedAt)
				}
			}
			if want := late.Truncate(time.Microsecond); cfg.Clock != nil && !result.RecordedAt.Equal(want) {
				t.Errorf("%s: recorded at %v, want %v", name, result.RecordedAt, want)
			}
		}
	}
}

type appendRecorder struct {
	eventstore.NopObserver
	mu   sync.Mutex
	list []eventstore.AppendObservation
}

func (o *appendRecorder) ObserveAppend(a eventstore.AppendObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list = append(o.list, a)
}

func TestObserverSeesEveryAppend(t *testing.T) {
	t.Parallel()
	o := &appendRecorder{}
	store, pool := freshStore(t, pgstore.Config{Observer: o})
	id := newStream("seen")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(3)...))
	_, conflict := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, newEvent("x")))
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(id, eventstore.Exactly(3), newEvent("4")), eventstore.Check(newStream("none"), eventstore.NoStream))
	if len(o.list) != 3 || o.list[0].Events != 3 || o.list[0].Err != nil || o.list[2].Streams != 2 {
		t.Errorf("got observations %+v, want one for each of the 3 appends", o.list)
	}
	if !errors.Is(conflict, eventstore.ErrConflict) || !errors.Is(o.list[1].Err, eventstore.ErrConflict) {
		t.Errorf("observer got %v and caller got %v, want conflicts", o.list[1].Err, conflict)
	}
}

// roundTrips is a pgx tracer that counts queries and batches.
type roundTrips struct {
	mu sync.Mutex
	n  int
}

func (r *roundTrips) add() { r.mu.Lock(); r.n++; r.mu.Unlock() }

func (r *roundTrips) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	r.add()
	return ctx
}
func (r *roundTrips) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (r *roundTrips) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	r.add()
	return ctx
}
func (r *roundTrips) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (r *roundTrips) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func (r *roundTrips) during(f func()) int {
	r.mu.Lock()
	before := r.n
	r.mu.Unlock()
	f()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.n - before
}
