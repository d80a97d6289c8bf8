package pgstore_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// testTimeout bounds every wait for something that must happen.
const testTimeout = 30 * time.Second

// openStore opens a store and closes it when the test ends.
func openStore(t testing.TB, pool *pgxpool.Pool, cfg pgstore.Config) *pgstore.Store {
	t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return livetest.Store(t, pool, cfg)
}

// freshStore opens a store on a new database.
func freshStore(t testing.TB, cfg pgstore.Config) (*pgstore.Store, *pgxpool.Pool) {
	t.Helper()
	pool := pgtest.New(t)
	return openStore(t, pool, cfg), pool
}

// newStream returns a unique stream ID.
func newStream(category string) eventstore.StreamID {
	return eventstore.NewStreamID(category, uuid.NewString())
}

func newEvent(data string) eventstore.EventData {
	return eventstore.EventData{Type: "test.happened", Data: []byte(data)}
}

// eventWithID returns an event whose ID is set by the caller, which enables duplicate detection.
func eventWithID(data string) eventstore.EventData {
	e := newEvent(data)
	e.ID = uuid.New()
	return e
}

func manyEvents(n int) []eventstore.EventData {
	list := make([]eventstore.EventData, n)
	for i := range list {
		list[i] = newEvent("x")
	}
	return list
}

func mustAppend(t testing.TB, store eventstore.Appender, writes ...eventstore.Write) eventstore.AppendResult {
	t.Helper()
	result, err := store.Append(context.Background(), writes...)
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return result
}

func streamEvents(t testing.TB, store eventstore.StreamReader, id eventstore.StreamID) []eventstore.RecordedEvent {
	t.Helper()
	var list []eventstore.RecordedEvent
	for e, err := range store.ReadStream(context.Background(), id, eventstore.Range{}) {
		if err != nil {
			t.Fatalf("read stream %q: %v", id, err)
		}
		list = append(list, e)
	}
	return list
}

func logEvents(t testing.TB, store eventstore.AllReader, after eventstore.Position) []eventstore.RecordedEvent {
	t.Helper()
	var list []eventstore.RecordedEvent
	for e, err := range store.ReadAll(context.Background(), after, eventstore.Filter{}) {
		if err != nil {
			t.Fatalf("read log: %v", err)
		}
		list = append(list, e)
	}
	return list
}

func dataOf(list []eventstore.RecordedEvent) []string {
	texts := make([]string, len(list))
	for i, e := range list {
		texts[i] = string(e.Data)
	}
	return texts
}

// queryValue runs a query that returns exactly one value.
func queryValue[T any](t testing.TB, db pgsql.DB, sql string, args ...any) T {
	t.Helper()
	rows, err := db.Query(context.Background(), sql, args...)
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	v, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

var mustExec, await = livetest.Exec, livetest.Eventually

// beginTx begins a transaction and rolls it back when the test ends, if it is still open.
func beginTx(t testing.TB, pool *pgxpool.Pool) pgx.Tx {
	t.Helper()
	tx, err := pool.Begin(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) }) // Fails harmlessly if the transaction has ended.
	return tx
}

func mustCommit(t testing.TB, tx pgx.Tx) {
	t.Helper()
	if err := tx.Commit(context.Background()); err != nil {
		t.Fatalf("commit: %v", err)
	}
}

// awaitBlocked waits until n backends of the pool's database wait for a lock.
func awaitBlocked(t testing.TB, pool *pgxpool.Pool, n int) {
	t.Helper()
	await(t, "a backend that waits for a lock", func() bool {
		return queryValue[int](t, pool, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) >= n
	})
}

// within fails the test unless f returns within limit.
func within(t testing.TB, limit time.Duration, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); f() }()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		t.Fatalf("%s took longer than %s", what, limit)
	}
}
