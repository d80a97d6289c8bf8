package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// statementCountKey is the context key of the counter that statementCounter increments.
type statementCountKey struct{}

type statementCounter struct{ roundTrips }

func (*statementCounter) TraceBatchQuery(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchQueryData) {
	if n, ok := ctx.Value(statementCountKey{}).(*atomic.Int32); ok {
		n.Add(1)
	}
}

// forEachLoneAppend runs test for every variant of the single statement. next returns a write at a version of a stream
// that has one event.
func forEachLoneAppend(t *testing.T, test func(t *testing.T, store *pgstore.Store, pool *pgxpool.Pool, next func(eventstore.Version) eventstore.Write)) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.Tracer = &statementCounter{} }))
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "t", Categories: []string{"published"}}}})
	for _, category := range []string{"plain", "published"} {
		for _, events := range []int{1, 3} {
			t.Run(fmt.Sprint(category, "/", events), func(t *testing.T) {
				stream := newStream(category)
				mustAppend(t, store, eventstore.To(stream, eventstore.NoStream, newEvent("first")))
				test(t, store, pool, func(v eventstore.Version) eventstore.Write {
					return eventstore.To(stream, eventstore.Exactly(v), manyEvents(events)...)
				})
			})
		}
	}
}

func TestLoneAppendIsOneStatement(t *testing.T) {
	forEachLoneAppend(t, func(t *testing.T, store *pgstore.Store, _ *pgxpool.Pool, next func(eventstore.Version) eventstore.Write) {
		var statements atomic.Int32
		w := next(1)
		_, err := store.Append(context.WithValue(t.Context(), statementCountKey{}, &statements), w)
		livetest.Check(t, err)
		if n, stored := statements.Load(), len(streamEvents(t, store, w.Stream)); n != 1 || stored != 1+len(w.Events) {
			t.Errorf("got %d statements and %d events, want 1 and %d", n, stored, 1+len(w.Events))
		}
	})
}

func TestWaitingLoneAppendDoesNotHoldSafeHead(t *testing.T) {
	forEachLoneAppend(t, func(t *testing.T, store *pgstore.Store, pool *pgxpool.Pool, next func(eventstore.Version) eventstore.Write) {
		w, lock := next(1), beginTx(t, pool)
		mustExec(t, lock, `SELECT FROM daybook.streams WHERE stream_id = $1 FOR UPDATE`, w.Stream.String())
		var waiting errgroup.Group
		waiting.Go(func() error { _, err := store.Append(t.Context(), w); return err })
		awaitBlocked(t, pool, 1)
		quiet := mustAppend(t, store, eventstore.To(newStream("quiet"), eventstore.NoStream, newEvent("q")))
		if safeHead(t, store).Before(quiet.Token.Marks()[0].Position) {
			t.Error("an append that waits for its stream holds the safe head")
		}
		mustCommit(t, lock)
		livetest.Check(t, waiting.Wait())
	})
}

func TestLoneAppendReportsVersionAfterWaiting(t *testing.T) {
	forEachLoneAppend(t, func(t *testing.T, store *pgstore.Store, pool *pgxpool.Pool, next func(eventstore.Version) eventstore.Write) {
		w, tx := next(1), beginTx(t, pool)
		want := mustAppend(t, livetest.InTx(store, tx), next(1)).Versions[w.Stream]
		var waiting errgroup.Group
		waiting.Go(func() error { _, err := store.Append(t.Context(), w); return err })
		awaitBlocked(t, pool, 1)
		mustCommit(t, tx)
		err := waiting.Wait()
		if conflict, ok := errors.AsType[*eventstore.ConflictError](err); !ok || conflict.Actual != want {
			t.Errorf("got %v, want a conflict with version %d", err, want)
		}
	})
}

func TestLoneAppendChecksTheSequence(t *testing.T) {
	forEachLoneAppend(t, func(t *testing.T, store *pgstore.Store, pool *pgxpool.Pool, next func(eventstore.Version) eventstore.Write) {
		version := eventstore.Version(1)
		for sql, skipped := range map[string]int64{
			`SELECT setval('daybook.log_position', 1, false)`:  0,
			`UPDATE daybook.store SET timeline = timeline + 1`: 10_000_000, // looks like a failover
		} {
			end, w := lastDrawnPosition(t, pool), next(version)
			mustExec(t, pool, sql)
			result := mustAppend(t, store, w)
			if got := result.Token.Marks()[0].Position.Ordinal(); got <= end+skipped {
				t.Errorf("after %s: got position %d, want more than %d", sql, got, end+skipped)
			}
			version = result.Versions[w.Stream]
		}
	})
}
