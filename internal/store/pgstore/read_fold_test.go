package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// readForFold reads a stream as a repository does.
func readForFold(ctx context.Context, store eventstore.StreamReader, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return store.ReadStream(prefetch.ForFold(ctx, store), id, r)
}

// foldFields returns the events with only the fields that a fold receives.
func foldFields(events []eventstore.RecordedEvent) (reduced []eventstore.RecordedEvent) {
	for _, e := range events {
		r := eventstore.RecordedEvent{EventData: e.EventData, Stream: e.Stream, Version: e.Version, Position: e.Position, Partition: e.Partition}
		r.Metadata, r.Flags = eventstore.Metadata{}, 0
		if e.Version == 1 {
			r.RecordedAt = e.RecordedAt
		}
		reduced = append(reduced, r)
	}
	return reduced
}

// readTrips counts the round trips that read streams or events, and their statements.
type readTrips struct {
	trips, statements atomic.Int64
	failShared        atomic.Bool // cancel every batch
}

func (c *readTrips) count(statements ...string) {
	n := 0
	for _, sql := range statements {
		if strings.Contains(sql, "stream_id = $1") || strings.Contains(sql, "stream_id = u.stream") {
			n++
		}
	}
	c.trips.Add(int64(min(n, 1)))
	c.statements.Add(int64(n))
}

func (c *readTrips) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	c.count(data.SQL)
	return ctx
}

func (c *readTrips) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	var statements []string
	for _, q := range data.Batch.QueuedQueries {
		statements = append(statements, q.SQL)
	}
	c.count(statements...)
	if c.failShared.Load() {
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		return cancelled
	}
	return ctx
}
func (*readTrips) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*readTrips) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*readTrips) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func openCountedStore(t *testing.T, pool *pgxpool.Pool, cfg pgstore.Config) (*pgstore.Store, *readTrips) {
	counts, config := &readTrips{}, pool.Config()
	config.ConnConfig.Tracer = counts
	return openStore(t, livetest.Connect(t, config), cfg), counts
}

func TestFoldReadsAgreeInEveryQueryMode(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, id := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "t", Actor: "a"}), newStream("s")
	writer, pool := freshStore(t, pgstore.Config{})
	events := manyEvents(1100)
	events[1] = eventstore.EventData{Type: "other", SchemaVersion: 3, ContentType: "application/msgpack"}
	events[2].Metadata.Headers = map[string]string{"note": "n"}
	_, err := writer.Append(ctx, eventstore.To(id, eventstore.NoStream, events...))
	livetest.Check(t, err)
	all := plainStream(t, pool, id)
	want := foldFields(all)
	// A large event switches the rest of a read to whole events.
	mustAppend(t, writer, eventstore.To(id, eventstore.AnyVersion, newEvent(strings.Repeat("x", 40_000)), newEvent("last")))
	want = append(want, plainStream(t, pool, id)[len(all):]...)
	for mode := pgx.QueryExecModeCacheStatement; mode <= pgx.QueryExecModeSimpleProtocol; mode++ {
		cfg := pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		other := livetest.Connect(t, cfg)
		store := openStore(t, other, pgstore.Config{TransactionPooler: mode == pgx.QueryExecModeCacheDescribe})
		wantRecorded(t, mode.String(), readForFold(ctx, store, id, eventstore.Range{}), want)
		wantRecorded(t, mode.String()+" in a transaction", readForFold(livetest.Join(ctx, beginTx(t, other)), store, id, eventstore.Range{From: 2, Limit: 70}), want[1:71])
		snapshots := store.Snapshots()
		_, rest, err := snapshots.Load(prefetch.ForFold(ctx, snapshots), id, "none", 0)
		livetest.Check(t, err)
		wantRecorded(t, mode.String()+" without a snapshot", rest, want)
	}
}

func TestFoldFreesItsConnection(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{MaxConns: 1})
	id := newStream("s")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(1500)...))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	want := foldFields(plainStream(t, pool, id))
	for _, slowAt := range []eventstore.Version{1, 33, 999, 1001} {
		slow := func(yield func(eventstore.RecordedEvent, error) bool) {
			for e, err := range readForFold(ctx, store, id, eventstore.Range{}) {
				if e.Version == slowAt { // this fold lasts until another read has had the only connection
					livetest.Check(t, drain(readForFold(ctx, store, id, eventstore.Range{})))
				}
				if !yield(e, err) {
					return
				}
			}
		}
		wantRecorded(t, fmt.Sprint("slow at version ", slowAt), slow, want)
	}
	for name, end := range map[string]func(){"break": func() {}, "panic": func() { panic("a fold") }} {
		func() {
			defer func() { _ = recover() }()
			for range readForFold(ctx, store, id, eventstore.Range{}) {
				end()
				break
			}
		}()
		wantRecorded(t, "after a "+name, readForFold(ctx, store, id, eventstore.Range{}), want)
	}
}

// waitingContext reports when a read first waits on it.
type waitingContext struct {
	context.Context
	waits func()
}

func (c waitingContext) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}

func TestWaitingFoldsShareRoundTrips(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const reads = 48
	pool := pgtest.New(t)
	writer := openStore(t, pool, pgstore.Config{})
	ids := make([]eventstore.StreamID, reads)
	for i := range ids {
		ids[i] = newStream("s")
		if i > 0 {
			mustAppend(t, writer, eventstore.To(ids[i], eventstore.NoStream, manyEvents(i)...))
		}
	}
	const damaged, cancelled = 7, 9
	livetest.Exec(t, pool, `UPDATE daybook.streams SET version = version + 1 WHERE stream_id = $1`, ids[damaged].String())
	for name, test := range map[string]struct {
		cfg      pgstore.Config
		fail     bool
		min, max int64
	}{
		"direct":      {min: 3, max: reads / 2},
		"pooler":      {cfg: pgstore.Config{TransactionPooler: true}, min: 3, max: reads / 2},
		"disabled":    {cfg: pgstore.Config{DisableGroupCommit: true}, min: reads - 1, max: reads + 1},
		"failed trip": {fail: true, min: reads, max: 2 * reads},
	} {
		test.cfg.MaxConns = 1
		store, counts := openCountedStore(t, pool, test.cfg)
		counts.failShared.Store(test.fail)
		lock := beginTx(t, pool)
		mustExec(t, lock, `LOCK daybook.events`)
		var waiting, running sync.WaitGroup
		running.Go(func() { _ = drain(readForFold(t.Context(), store, ids[1], eventstore.Range{})) })
		awaitBlocked(t, pool, 1)
		ended := make(chan error, 1)
		impatient, cancel := context.WithCancel(t.Context())
		for i, id := range ids {
			waiting.Add(1)
			ctx := waitingContext{t.Context(), sync.OnceFunc(waiting.Done)}
			if i == cancelled {
				ctx.Context = impatient
				running.Go(func() { ended <- drain(readForFold(ctx, store, id, eventstore.Range{})) })
				continue
			}
			running.Go(func() {
				n, failed := 0, false
				for e, err := range readForFold(ctx, store, id, eventstore.Range{}) {
					if err == nil && e.Stream == id {
						n++
					} else if failed = true; i != damaged || !errors.Is(err, eventstore.ErrHistory) {
						t.Errorf("%s: read %d: got stream %s and error %v", name, i, e.Stream, err)
					}
				}
				if n != i || failed != (i == damaged) {
					t.Errorf("%s: stream of %d events: got %d, failed %t", name, i, n, failed)
				}
			})
		}
		waiting.Wait()
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: the cancelled read returned %v", name, err)
		}
		mustCommit(t, lock)
		running.Wait()
		if trips := counts.trips.Load(); trips < test.min || trips > test.max {
			t.Errorf("%s: %d round trips for %d reads, want %d to %d", name, trips, reads, test.min, test.max)
		}
	}
}

// One statement serves the first page of all these reads. Some continue with pages of their own.
func TestSharedFoldsAgreeInEveryQueryMode(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	writer, pool := freshStore(t, pgstore.Config{})
	short, long, large := newStream("s"), newStream("s"), newStream("s")
	mustAppend(t, writer, eventstore.To(short, eventstore.NoStream, manyEvents(5)...))
	mustAppend(t, writer, eventstore.To(long, eventstore.NoStream, manyEvents(1100)...))
	mustAppend(t, writer, eventstore.To(large, eventstore.NoStream, newEvent("first"), newEvent(strings.Repeat("x", 40_000)), newEvent("last")))
	few, whole := foldFields(plainStream(t, pool, short)), plainStream(t, pool, large)
	reads := []struct {
		id   eventstore.StreamID
		r    eventstore.Range
		want []eventstore.RecordedEvent
	}{
		{short, eventstore.Range{}, few},
		{short, eventstore.Range{From: 2, To: 4}, few[1:4]},
		{short, eventstore.Range{From: 3, Limit: 1}, few[2:3]},
		{short, eventstore.Range{From: 6}, nil},
		{newStream("s"), eventstore.Range{}, nil},
		{long, eventstore.Range{}, foldFields(plainStream(t, pool, long))},
		{large, eventstore.Range{}, append(foldFields(whole[:1]), whole[1:]...)},
	}
	for mode := pgx.QueryExecModeCacheStatement; mode <= pgx.QueryExecModeSimpleProtocol; mode++ {
		config := pool.Config()
		config.ConnConfig.DefaultQueryExecMode = mode
		store, counts := openCountedStore(t, livetest.Connect(t, config), pgstore.Config{MaxConns: 1, TransactionPooler: mode == pgx.QueryExecModeCacheDescribe})
		lock := beginTx(t, pool)
		mustExec(t, lock, `LOCK daybook.events`)
		var waiting, running sync.WaitGroup
		running.Go(func() { _ = drain(readForFold(t.Context(), store, short, eventstore.Range{})) })
		awaitBlocked(t, pool, 1)
		for n, read := range reads {
			waiting.Add(1)
			ctx := waitingContext{t.Context(), sync.OnceFunc(waiting.Done)}
			running.Go(func() {
				wantRecorded(t, fmt.Sprint(mode, ", read ", n), readForFold(ctx, store, read.id, read.r), read.want)
			})
		}
		waiting.Wait()
		mustCommit(t, lock)
		running.Wait()
		if n := counts.statements.Load(); n > int64(len(reads)) { // 10 without sharing
			t.Errorf("%v: %d statements for %d reads", mode, n, len(reads)+1)
		}
	}
}
