package timers_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/worker/timers"
)

func namesOf(t testing.TB, pool *pgxpool.Pool) string {
	t.Helper()
	return queryValue[string](t, pool, `SELECT coalesce(string_agg(queue || '/' || name, ' ' ORDER BY queue, name), '') FROM daybook.timers`)
}

// affected sends a statement and returns the number of affected rows.
func affected(t testing.TB, db timers.DB, add func(b *pgx.Batch) *pgx.QueuedQuery) int64 {
	t.Helper()
	var n int64
	send(t, db, func(b *pgx.Batch) {
		add(b).Exec(func(tag pgconn.CommandTag) error {
			n = tag.RowsAffected()
			return nil
		})
	})
	return n
}

// These subtests need no runner. They share a database, and each starts with no timers.
func TestStatements(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	for _, c := range []struct {
		name string
		test func(*testing.T, *pgxpool.Pool)
	}{
		{"lease timeline", testLeaseTimeline},
		{"takeover", testTakeover},
		{"polling delay", testPollingDelay},
		{"lock omits lost timers", testLockOmitsLostTimers},
		{"cancel is idempotent", testCancelIsIdempotent},
		{"cancel waits for a handler", testCancelWaitsForHandler},
		{"set replaces a timer", testSetReplacesTimer},
		{"reused name fences the old claim", testReusedNameFencesOldClaim},
		{"cancel by prefix", testCancelByPrefix},
		{"pause, resume and revive", testPauseResumeRevive},
		{"times are truncated", testTimesAreTruncated},
		{"spread", testSpread},
		{"ahead respects leases", testAheadRespectsLeases},
	} {
		execute(t, pool, `DELETE FROM daybook.timers`)
		t.Run(c.name, func(t *testing.T) { c.test(t, pool) })
	}
}

// Cancel accepts unknown names, repeated names and claimed timers, and counts the deleted rows.
func testCancelIsIdempotent(t *testing.T, pool *pgxpool.Pool) {
	cancel := func(names ...string) int64 {
		return affected(t, pool, func(b *pgx.Batch) *pgx.QueuedQuery { return timers.Cancel(b, schema, queue, names) })
	}
	set(t, pool, at(0), timers.Setting{Name: "a"}, timers.Setting{Name: "b"}, timers.Setting{Queue: "other", Name: "a"})
	if n := cancel(); n != 0 {
		t.Errorf("no name: cancelled %d, want 0", n)
	}
	if n := cancel("unknown"); n != 0 {
		t.Errorf("an unknown name: cancelled %d, want 0", n)
	}
	if n := cancel("a", "a", "unknown"); n != 1 {
		t.Errorf("a name twice: cancelled %d, want 1", n)
	}
	if n := cancel("a"); n != 0 {
		t.Errorf("a cancelled timer: cancelled %d, want 0", n)
	}
	claimed := claim(t, pool, "A", at(1), time.Minute)
	if n := cancel("b"); n != 1 {
		t.Errorf("a claimed timer: cancelled %d, want 1", n)
	}
	if err := finish(pool, claimed...); !timers.IsLost(err) {
		t.Errorf("Finish after Cancel: got %v, want a lost timer", err)
	}
	if left := namesOf(t, pool); left != "other/a" {
		t.Errorf("got remaining timers %s, want other/a", left)
	}
}

// Cancel waits for the transaction that is finishing a timer, and then finds nothing to delete.
func testCancelWaitsForHandler(t *testing.T, pool *pgxpool.Pool) {
	set(t, pool, at(0), timers.Setting{Name: "a"})
	claimed := claim(t, pool, "A", at(1), time.Minute)
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if held, err := timers.LockOwned(t.Context(), tx, schema, claimed); err != nil || len(held) != 1 {
		t.Fatal(held, err)
	}
	// Renewals and claims do not wait for the lock.
	if held, err := timers.Renew(t.Context(), pool, schema, at(30), time.Minute, claimed); err != nil || len(held) != 1 {
		t.Errorf("Renew: got %v, %v, want one timer", held, err)
	}
	if taken := claim(t, pool, "B", at(90), time.Minute); len(taken) != 0 {
		t.Errorf("claimed locked timers: %v", taken)
	}
	gone := make(chan int64, 1)
	go func() {
		gone <- affected(t, pool, func(b *pgx.Batch) *pgx.QueuedQuery { return timers.Cancel(b, schema, queue, []string{"a"}) })
	}()
	eventually(t, "Cancel waits for the lock", func() bool {
		return queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'DELETE%timers%' AND datname = current_database())`)
	})
	if err := finish(tx, claimed...); err != nil {
		t.Fatal(err)
	}
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := <-gone; n != 0 {
		t.Errorf("cancelled %d, want 0", n)
	}
}

// A timer is set repeatedly: in one statement, in one transaction, and in a transaction that rolls back. It fires once,
// at the last committed time.
func testSetReplacesTimer(t *testing.T, pool *pgxpool.Pool) {
	due := func() float64 {
		return queryValue[time.Time](t, pool, `SELECT due_at FROM daybook.timers`).Sub(epoch).Seconds()
	}
	set(t, pool, at(0), timers.Setting{Name: "reminder", After: 2 * time.Second}, timers.Setting{Name: "reminder", After: 4 * time.Second})
	if due() != 4 {
		t.Errorf("in one statement: due at %g, want 4", due())
	}
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	set(t, tx, at(0), timers.Setting{Name: "reminder", After: 2 * time.Second})
	set(t, tx, at(0), timers.Setting{Name: "reminder", After: 5 * time.Second})
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if due() != 5 {
		t.Errorf("in one transaction: due at %g, want 5", due())
	}
	if tx, err = pool.Begin(t.Context()); err != nil {
		t.Fatal(err)
	}
	set(t, tx, at(0), timers.Setting{Name: "reminder", After: 9 * time.Second})
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	set(t, pool, at(1), timers.Setting{Name: "reminder", After: 6 * time.Second, Description: "reminds", Payload: []byte{1}})
	old := claim(t, pool, "A", at(8), time.Minute)
	if len(old) != 1 || old[0].Due.Sub(epoch) != 7*time.Second || old[0].Description != "reminds" || len(old[0].Payload) != 1 {
		t.Fatalf("claimed %+v, want the last setting", old)
	}
	set(t, pool, at(9), timers.Setting{Name: "reminder", After: time.Second})
	if err := finish(pool, old...); !timers.IsLost(err) {
		t.Errorf("Finish of a replaced timer: got %v, want a lost timer", err)
	}
	again := claim(t, pool, "A", at(10), time.Minute)
	if len(again) != 1 || again[0].Token <= old[0].Token || again[0].Attempts != 0 || again[0].Description != "" || len(again[0].Payload) != 0 {
		t.Fatalf("claimed %+v, want a reset timer with a higher token", again)
	}
	if err := finish(pool, again...); err != nil {
		t.Fatal(err)
	}
	if left := claim(t, pool, "A", at(100), time.Minute); len(left) != 0 {
		t.Errorf("a finished timer was claimed again: %v", left)
	}
}

// A claimed timer is cancelled and set again. The new row reaches the same token, but its ID fences the old claim. A
// handler may also finish a timer and set its successor in one transaction.
func testReusedNameFencesOldClaim(t *testing.T, pool *pgxpool.Pool) {
	set(t, pool, at(0), timers.Setting{Name: "x"})
	old := claim(t, pool, "A", at(1), time.Minute)
	send(t, pool, func(b *pgx.Batch) {
		timers.Cancel(b, schema, queue, []string{"x"})
		timers.Set(b, schema, at(1), []timers.Setting{{Queue: queue, Name: "x"}})
	})
	next := claim(t, pool, "B", at(2), time.Minute)
	if len(next) != 1 || next[0].Token != old[0].Token || next[0].ID == old[0].ID {
		t.Fatalf("claimed %+v, want the token of %+v with a new ID", next, old)
	}
	if err := finish(pool, old...); !timers.IsLost(err) {
		t.Errorf("Finish of the old claim: got %v, want a lost timer", err)
	}
	send(t, pool, func(b *pgx.Batch) {
		timers.Finish(b, schema, next)
		timers.Set(b, schema, nil, []timers.Setting{{Queue: queue, Name: "x", From: next[0].Due, After: time.Minute}})
	})
	if due := queryValue[time.Time](t, pool, `SELECT due_at FROM daybook.timers`); !due.Equal(next[0].Due.Add(time.Minute)) {
		t.Errorf("the successor is due at %s, want a minute after %s", due, next[0].Due)
	}
}

func testCancelByPrefix(t *testing.T, pool *pgxpool.Pool) {
	all := []string{"4", "42", "42/", "42/a", "42/%", "42/_", "42/\u00e9", "42/\U0010FFFD", "420", "43", "42퟿", "42\ue000", "é/1", "ê/1"}
	for _, c := range []struct{ prefix string }{{"42/"}, {"42"}, {"4"}, {"42/%"}, {"é/"}, {"nothing"}} {
		execute(t, pool, `DELETE FROM daybook.timers`)
		var settings []timers.Setting
		want := 0
		for _, name := range all {
			settings = append(settings, timers.Setting{Name: name})
			if strings.HasPrefix(name, c.prefix) {
				want++
			}
		}
		set(t, pool, at(0), append(settings, timers.Setting{Queue: "other", Name: c.prefix + "x"})...)
		if n := affected(t, pool, func(b *pgx.Batch) *pgx.QueuedQuery {
			return timers.CancelRanges(b, schema, queue, []timers.Range{timers.Prefix(c.prefix)})
		}); n != int64(want) {
			t.Errorf("%q: %d were cancelled, want %d", c.prefix, n, want)
		}
		if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE queue = $1 AND starts_with(name, $2)`, queue, c.prefix); n != 0 {
			t.Errorf("%q: %d matching timers remain", c.prefix, n)
		}
		if n := count(t, pool, "daybook.timers"); n != len(all)-want+1 {
			t.Errorf("%q: got %d other timers, want all to remain", c.prefix, n)
		}
	}
}

// Times are truncated to microseconds, not rounded, so the last instant of a day stays in that day.
func testTimesAreTruncated(t *testing.T, pool *pgxpool.Pool) {
	last := time.Date(2030, 12, 31, 23, 59, 59, 999_999_900, time.UTC)
	set(t, pool, nil, timers.Setting{Name: "last", From: last})
	set(t, pool, nil, timers.Setting{Name: "after", From: last.Add(-time.Second), After: time.Second + 99})
	set(t, pool, &last, timers.Setting{Name: "now"})
	for _, x := range claim(t, pool, "A", &last, time.Minute+1) {
		if !x.Due.Equal(last.Truncate(time.Microsecond)) || x.Due.UTC().Day() != 31 || !x.ClaimedAt.Equal(x.Due) || x.LeasedUntil.Sub(x.Due) != time.Minute {
			t.Errorf("%s is due at %s, claimed at %s until %s", x.Name, x.Due, x.ClaimedAt, x.LeasedUntil)
		}
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE owner = 'A'`); n != 3 {
		t.Errorf("claimed %d timers, want 3", n)
	}
}

// Spread distributes timers evenly, and gives each name a stable offset.
func testSpread(t *testing.T, pool *pgxpool.Pool) {
	const n, spread = 6000, time.Minute
	var settings []timers.Setting
	for i := range n {
		settings = append(settings, timers.Setting{Name: fmt.Sprintf("tenant-%d", i), Spread: spread})
	}
	set(t, pool, at(0), settings...)
	for when, got := range map[string]int{
		"before": queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE due_at < $1`, at(0)),
		"after":  queryValue[int](t, pool, `SELECT count(*) FROM daybook.timers WHERE due_at >= $1`, at(60)),
	} {
		if got != 0 {
			t.Errorf("%d timers are due %s the spread", got, when)
		}
	}
	// The mean is 100 timers per second, and six standard deviations are 60.
	least := queryValue[int](t, pool, `SELECT min(n) FROM (SELECT count(d.due_at) AS n FROM generate_series(0, 59) s LEFT JOIN daybook.timers d
		ON floor(extract(epoch FROM d.due_at - $1)) = s GROUP BY s) x`, at(0))
	most := queryValue[int](t, pool, `SELECT max(n) FROM (SELECT count(*) AS n FROM daybook.timers GROUP BY floor(extract(epoch FROM due_at - $1))) x`, at(0))
	if least < 40 || most > 160 {
		t.Errorf("got %d to %d timers per second, want 40 to 160", least, most)
	}
	before := queryValue[time.Time](t, pool, `SELECT due_at FROM daybook.timers WHERE name = 'tenant-7'`)
	set(t, pool, at(60), settings[7])
	if after := queryValue[time.Time](t, pool, `SELECT due_at FROM daybook.timers WHERE name = 'tenant-7'`); after.Sub(before) != time.Minute {
		t.Errorf("a timer set a minute later is due %s later, want 1m", after.Sub(before))
	}
}

// Ahead claims a timer before it is due, but does not take over a lease before it expires.
func testAheadRespectsLeases(t *testing.T, pool *pgxpool.Pool) {
	set(t, pool, at(0), timers.Setting{Name: "a"}, timers.Setting{Name: "b", After: 30 * time.Second})
	mine := claim(t, pool, "A", at(0), 30*time.Second)
	ahead, err := timers.Claim(t.Context(), pool, timers.ClaimRequest{Schema: schema, Queue: queue, Owner: "B", Now: at(29), Ahead: 5 * time.Second, Limit: 10, Lease: time.Minute})
	if err != nil || !slices.Equal(describe(ahead), []string{"b token 1 until 89"}) {
		t.Fatalf("claimed %v, %v, want only b", describe(ahead), err)
	}
	send(t, pool, func(b *pgx.Batch) { timers.Release(b, schema, append(ahead, mine...)) })
	if err := finish(pool, ahead...); !timers.IsLost(err) {
		t.Errorf("Finish of a released timer: got %v, want a lost timer", err)
	}
	if list := claim(t, pool, "C", at(29), time.Minute); !slices.Equal(describe(list), []string{"a token 3 until 89"}) {
		t.Errorf("after Release: claimed %v, want a with token 3", describe(list))
	}
	if list := claim(t, pool, "C", at(30), time.Minute); !slices.Equal(describe(list), []string{"b token 3 until 90"}) {
		t.Errorf("after Release: claimed %v, want b with token 3", describe(list))
	}
}

func testPauseResumeRevive(t *testing.T, pool *pgxpool.Pool) {
	set(t, pool, at(0), timers.Setting{Name: "i/claimed", After: 10 * time.Second}, timers.Setting{Name: "i/exhausted", After: 11 * time.Second},
		timers.Setting{Name: "i/waits", After: 20 * time.Second}, timers.Setting{Name: "j", After: 20 * time.Second},
		timers.Setting{Name: "i/never", After: 200 * 365 * 24 * time.Hour})
	claimed, instance := claim(t, pool, "A", at(12), time.Minute), timers.Prefix("i/")
	send(t, pool, func(b *pgx.Batch) {
		timers.Retry(b, schema, at(13), []timers.Failure{{Timer: claimed[1], After: timers.Never, Err: errors.New("no\x00t yet")}})
		timers.Pause(b, schema, queue, instance, at(15))
	})
	if err := finish(pool, claimed[0]); !timers.IsLost(err) {
		t.Errorf("finishing a claim from before the pause: %v", err)
	}
	onlyDue := func(now *time.Time, want string) {
		t.Helper()
		if got := claim(t, pool, "A", now, time.Hour); len(got) != 1 || got[0].Name != want || got[0].Attempts != 0 {
			t.Errorf("claimed %v, want %s", describe(got), want)
		}
	}
	onlyDue(at(100), "j")
	send(t, pool, func(b *pgx.Batch) { timers.Resume(b, schema, queue, instance, at(115), at(15)) })
	onlyDue(at(119), "i/claimed")
	onlyDue(at(120), "i/waits")
	var revived int
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) (err error) {
		revived, err = timers.Revive(t.Context(), tx, schema, queue, instance, at(121))
		return err
	})
	if err != nil || revived != 1 {
		t.Fatalf("revived %d, %v, want 1", revived, err)
	}
	onlyDue(at(121), "i/exhausted")
}
