package pgstore_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The readers in this file are deliberately wrong. They are the obvious implementations, and a small change would turn
// the real reader into one of them. The torture test must catch them.

// readingWithoutHead continues after the highest position that it has seen. It loses events that have lower positions
// but commit later.
func readingWithoutHead(pool *pgxpool.Pool) eventstoretest.Reading {
	return func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
		return readUnsafePage(ctx, pool, after, 1<<62)
	}
}

const (
	lowestRegisteredSQL = `
SELECT coalesce(min(objid::bigint), 9223372036854775807) FROM pg_locks
 WHERE locktype = 'advisory' AND granted AND objsubid = 2 AND classid = 'daybook.log_position'::regclass
   AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`
	highestSQL = `SELECT coalesce(max(position), 0) FROM daybook.events WHERE position > $1`
)

// readingLocksFirst reads the writers' locks before the highest position. It loses the events of a writer that
// registers between the two reads and is overtaken by another commit. To widen that window, it pauses until the log has
// grown. It closes started after it first reads the locks.
func readingLocksFirst(pool *pgxpool.Pool, started chan<- struct{}) eventstoretest.Reading {
	calls := 0
	return func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
		return readLocksFirst(ctx, pool, after, func() error {
			heldUp := 200 * time.Millisecond
			if calls++; calls == 1 {
				close(started)
				heldUp = testTimeout
			}
			return awaitGrowth(ctx, pool, after, heldUp)
		})
	}
}

// awaitGrowth waits until the log extends 100 positions beyond after, or until limit has passed.
func awaitGrowth(ctx context.Context, pool *pgxpool.Pool, after eventstore.Position, limit time.Duration) error {
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		var highest int64
		if err := pool.QueryRow(ctx, highestSQL, after.Ordinal()).Scan(&highest); err != nil || highest > after.Ordinal()+100 {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-deadline.C:
			return nil
		case <-tick.C:
		}
	}
}

func readLocksFirst(
	ctx context.Context, pool *pgxpool.Pool, after eventstore.Position, between func() error,
) ([]eventstore.RecordedEvent, eventstore.Position, error) {
	var lowest, highest int64
	if err := pool.QueryRow(ctx, lowestRegisteredSQL).Scan(&lowest); err != nil {
		return nil, after, err
	}
	if err := between(); err != nil {
		return nil, after, err
	}
	if err := pool.QueryRow(ctx, highestSQL, after.Ordinal()).Scan(&highest); err != nil {
		return nil, after, err
	}
	return readUnsafePage(ctx, pool, after, min(lowest, highest))
}

func readUnsafePage(ctx context.Context, pool pgsql.DB, after eventstore.Position, upTo int64) ([]eventstore.RecordedEvent, eventstore.Position, error) {
	list, err := queryEvents(ctx, pool, `SELECT id, stream_id, version, position FROM daybook.events
		WHERE position > $1 AND position <= $2 ORDER BY position LIMIT 1000`, after.Ordinal(), upTo)
	if err != nil || len(list) == 0 {
		return nil, after, err
	}
	return list, list[len(list)-1].Position, nil
}

// The wrong readers must lose an event, and the real readers must not, under this fixed schedule: A takes a position
// and stays open, B takes the next one and commits, the reader reads, and A commits.
func TestWrongReadersAreCaught(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type opened struct {
		store *pgstore.Store
		pool  *pgxpool.Pool
	}
	// overtaken leaves A open and commits B. finish commits A.
	overtaken := func(t *testing.T, o opened) (finish func()) {
		tx := beginTx(t, o.pool)
		mustAppend(t, livetest.InTx(o.store, tx), eventstore.To(newStream("slow"), eventstore.NoStream, newEvent("A")))
		mustAppend(t, o.store, eventstore.To(newStream("fast"), eventstore.NoStream, newEvent("B")))
		return func() { mustCommit(t, tx) }
	}
	tests := []struct {
		name string
		lost int
		// reading returns the reader. If the field inside is set, the reader must call *inside during its first read,
		// which runs the schedule. Otherwise the schedule runs before that read.
		reading func(o opened, inside *func() error) eventstoretest.Reading
		inside  bool
	}{
		{"no safe head", 1, func(o opened, _ *func() error) eventstoretest.Reading { return readingWithoutHead(o.pool) }, false},
		{"locks before head", 1, func(o opened, inside *func() error) eventstoretest.Reading {
			return func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
				return readLocksFirst(ctx, o.pool, after, func() error { return (*inside)() })
			}
		}, true},
		{"pages of the log", 0, func(o opened, _ *func() error) eventstoretest.Reading {
			return eventstoretest.ReadingPages(o.store.Log(), eventstore.Filter{}, 10)
		}, false},
		{"ReadAll", 0, func(o opened, _ *func() error) eventstoretest.Reading {
			return eventstoretest.ReadingAll(o.store, eventstore.Filter{})
		}, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			var o opened
			o.store, o.pool = freshStore(t, pgstore.Config{})
			nothing := func() error { return nil }
			inside := nothing
			read := tt.reading(o, &inside)
			var finish func()
			if tt.inside {
				inside = func() error { finish = overtaken(t, o); return nil }
			} else {
				finish = overtaken(t, o)
			}
			// Make the first read here, while A is open. The watcher makes the others.
			first, checkpoint, err := read(t.Context(), eventstore.Position{})
			if err != nil {
				t.Fatal(err)
			}
			inside = nothing
			finish()
			ctx, stop := context.WithCancel(context.Background())
			defer stop()
			watcher := eventstoretest.NewWatcher()
			given := false
			watcher.Watch(ctx, tt.name, func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
				if !given {
					given = true
					return first, checkpoint, nil
				}
				return read(ctx, after)
			})
			finishing, cancel := context.WithTimeout(context.Background(), testTimeout)
			defer cancel()
			for _, report := range watcher.Finish(finishing, stop, readStoredEvents(t, o.pool)) {
				if report.Lost != tt.lost || report.Doubled+report.Reordered+report.Unknown > 0 || report.Err != nil || report.Events != 2 {
					t.Errorf("%s; want %d lost of 2", report, tt.lost)
				}
			}
		})
	}
}
