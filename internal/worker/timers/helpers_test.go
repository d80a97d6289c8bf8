package timers_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

const (
	schema = "daybook"
	queue  = "tested"
	// testTimeout bounds every wait. A passing test stays far below it.
	testTimeout = 60 * time.Second
)

// epoch is second 0 of the fake clocks.
var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func at(seconds float64) *time.Time {
	t := epoch.Add(time.Duration(seconds * float64(time.Second)))
	return &t
}

// fakeClock is a clock that moves only when the test steps it.
type fakeClock struct {
	mu  sync.Mutex
	now time.Time
}

func (s *fakeClock) time() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *fakeClock) step(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = s.now.Add(d)
}

// send sends the statements that queue adds to a batch, as one transaction.
func send(t testing.TB, db timers.DB, queue func(b *pgx.Batch)) {
	t.Helper()
	b := &pgx.Batch{}
	queue(b)
	if err := db.SendBatch(context.Background(), b).Close(); err != nil {
		t.Fatal(err)
	}
}

func set(t testing.TB, db timers.DB, now *time.Time, settings ...timers.Setting) {
	t.Helper()
	for i := range settings {
		if settings[i].Queue == "" {
			settings[i].Queue = queue
		}
	}
	send(t, db, func(b *pgx.Batch) { timers.Set(b, schema, now, settings) })
}

// setMany inserts n timers. due is an SQL expression, which may use the timer's number i.
func setMany(t testing.TB, db timers.DB, queue, prefix string, n int, due string) {
	t.Helper()
	send(t, db, func(b *pgx.Batch) {
		b.Queue(`INSERT INTO daybook.timers (queue, name, due_at, visible_at) SELECT $1, $2 || i, `+due+`, `+due+` FROM generate_series(1, $3::int) i`, queue, prefix, n)
	})
}

func claim(t testing.TB, db timers.DB, owner string, now *time.Time, lease time.Duration) []timers.Timer {
	t.Helper()
	list, err := timers.Claim(t.Context(), db, timers.ClaimRequest{Schema: schema, Queue: queue, Owner: owner, Now: now, Limit: 100, Lease: lease})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func finish(db timers.DB, list ...timers.Timer) error {
	b := &pgx.Batch{}
	timers.Finish(b, schema, list)
	return db.SendBatch(context.Background(), b).Close()
}

func execute(t testing.TB, db timers.DB, sql string, args ...any) {
	t.Helper()
	send(t, db, func(b *pgx.Batch) { b.Queue(sql, args...) })
}

func queryValue[T any](t testing.TB, db timers.DB, sql string, args ...any) T {
	t.Helper()
	return livetest.QueryValue[T](t, db, sql, args...)
}

// describe formats each timer's name, token and lease expiry in seconds since epoch.
func describe(list []timers.Timer) []string {
	texts := []string{}
	for _, x := range list {
		texts = append(texts, fmt.Sprintf("%s token %d until %g", x.Name, x.Token, x.LeasedUntil.Sub(epoch).Seconds()))
	}
	return texts
}

func newPool(t testing.TB) *pgxpool.Pool {
	t.Helper()
	return pgtest.New(t)
}
