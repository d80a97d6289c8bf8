package pgstore_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Hooks see both versions when a transaction appends to one stream twice.
func TestTwoAppendsInOneTransaction(t *testing.T) {
	t.Parallel()
	var seen []eventstore.Version
	store, pool := freshStore(t, pgstore.Config{Inline: livetest.InlineFunc(func(_ context.Context, _ pgx.Tx, events []eventstore.RecordedEvent) error {
		for _, e := range events {
			seen = append(seen, e.Version)
		}
		return nil
	})})
	id := newStream("twice")
	tx := beginTx(t, pool)
	in := livetest.InTx(store, tx)
	mustAppend(t, in, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	if got := streamEvents(t, in, id); len(got) != 1 {
		t.Errorf("the transaction sees %d of its own events, want 1", len(got))
	}
	if got := streamEvents(t, store, id); len(got) != 0 {
		t.Errorf("another connection sees %d uncommitted events, want 0", len(got))
	}
	mustAppend(t, in, eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	mustCommit(t, tx)
	if got := streamEvents(t, store, id); len(got) != 2 {
		t.Errorf("got %d events stored, want 2", len(got))
	}
	if len(seen) != 2 || seen[0] != 1 || seen[1] != 2 {
		t.Errorf("the hook saw versions %v, want [1 2]", seen)
	}
}

func TestConflictLeavesCallerTxUsable(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustExec(t, pool, `CREATE TABLE mine (k int PRIMARY KEY)`)
	id, other := newStream("used"), newStream("other")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	const settingsSQL = `SELECT current_setting('enable_seqscan') || ' ' || current_setting('jit') || ' ' || current_setting('work_mem')`

	tx := beginTx(t, pool)
	mustExec(t, tx, `SET LOCAL work_mem = '5MB'`)
	mustExec(t, tx, `INSERT INTO mine VALUES (1)`)
	before := queryValue[string](t, tx, settingsSQL)
	for _, w := range [][]eventstore.Write{
		{eventstore.To(id, eventstore.NoStream, newEvent("x"))},
		{eventstore.To(id, eventstore.Exactly(9), newEvent("x"))},
		{eventstore.To(other, eventstore.StreamExists, newEvent("x"))},
		{eventstore.To(other, eventstore.NoStream, newEvent("x")), eventstore.Check(id, eventstore.NoStream)},
	} {
		if _, err := livetest.InTx(store, tx).Append(t.Context(), w...); !errors.Is(err, eventstore.ErrConflict) {
			t.Fatalf("got %v, want a conflict", err)
		}
	}
	if after := queryValue[string](t, tx, settingsSQL); after != before {
		t.Errorf("settings changed from %s to %s", before, after)
	}
	mustExec(t, tx, `INSERT INTO mine VALUES (2)`)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	mustCommit(t, tx)
	if n := queryValue[int](t, pool, `SELECT count(*) FROM mine`); n != 2 {
		t.Errorf("got %d committed rows in the caller's table, want 2", n)
	}
	if got := dataOf(streamEvents(t, store, id)); len(got) != 2 {
		t.Errorf("got events %q, want 2", got)
	}
	if n := len(logEvents(t, store, eventstore.Position{})); n != 2 {
		t.Errorf("got %d events in the log, want 2", n)
	}
}

func TestAppendPreservesCallerTxSettings(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	const plansSQL, commitSQL = `SELECT current_setting('enable_seqscan') || ' ' || current_setting('jit')`, `SELECT current_setting('synchronous_commit')`
	for _, set := range []struct{ seqscan, jit string }{{"on", "on"}, {"off", "on"}, {"on", "off"}} {
		plans := set.seqscan + " " + set.jit
		conn, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		mustExec(t, conn, `SET synchronous_commit = off`)
		mustExec(t, conn, `SET enable_seqscan = `+set.seqscan)
		mustExec(t, conn, `SET jit = `+set.jit)
		tx, err := conn.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		mustAppend(t, livetest.InTx(store, tx), eventstore.To(newStream("setting"), eventstore.NoStream, newEvent("1")))
		if got := queryValue[string](t, tx, plansSQL); got != plans {
			t.Errorf("enable_seqscan and jit changed from %s to %s", plans, got)
		}
		// An acknowledged append must be durable. Otherwise its positions would be assigned again after a crash.
		if got := queryValue[string](t, tx, commitSQL); got != "on" {
			t.Errorf("got synchronous_commit = %s after an append, want on", got)
		}
		mustCommit(t, tx)
		if a, b := queryValue[string](t, conn, plansSQL), queryValue[string](t, conn, commitSQL); a != plans || b != "off" {
			t.Errorf("after the commit: got enable_seqscan and jit %s, synchronous_commit %s, want the session's settings", a, b)
		}
		mustExec(t, conn, `RESET ALL`)
		conn.Release()
	}
}

// A lost race is a conflict. A reused event ID and a unique violation in the caller's own table are not.
func TestConflictIsDistinctFromOtherViolations(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `CREATE TABLE mine (k int PRIMARY KEY)`)
	mustExec(t, pool, `INSERT INTO mine VALUES (1)`)
	store := openStore(t, pool, pgstore.Config{})
	id := newStream("account")
	first := eventWithID("1")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, first))

	_, err := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, eventWithID("other")))
	if !errors.Is(err, eventstore.ErrConflict) || !eventstore.IsRetryable(err) {
		t.Errorf("lost race: got %v, want a retryable conflict", err)
	}
	result, err := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, first))
	if err != nil || !result.Repeated || result.Versions[id] != 1 {
		t.Errorf("duplicate append: got %+v, %v, want Repeated at version 1", result, err)
	}
	changed := first
	changed.Data = []byte("2")
	_, err = store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, changed))
	if !errors.Is(err, eventstore.ErrReusedID) || errors.Is(err, eventstore.ErrConflict) || eventstore.IsRetryable(err) {
		t.Errorf("reused ID: got %v, want a non-retryable ErrReusedID", err)
	}
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	_, err = tx.Exec(t.Context(), `INSERT INTO mine VALUES (1)`)
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) || pgErr.Code != "23505" || eventstore.IsRetryable(err) {
		t.Errorf("caller's table: got %v, want a non-retryable unique violation", err)
	}
	if _, err := livetest.InTx(store, tx).Append(t.Context(), eventstore.To(id, eventstore.Exactly(2), newEvent("3"))); err == nil || eventstore.IsRetryable(err) {
		t.Errorf("append in an aborted transaction: got %v, want a non-retryable error", err)
	}
}

// An append without writes neither checks nor increments a version.
func TestEmptyAppendChecksNoVersion(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	id := newStream("read")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	tx := beginTx(t, pool)
	if got := streamEvents(t, livetest.InTx(store, tx), id); len(got) != 1 {
		t.Fatalf("got %d events, want 1", len(got))
	}
	if _, err := livetest.InTx(store, tx).Append(t.Context()); err != nil {
		t.Errorf("empty append: %v", err)
	}
	mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	mustExec(t, tx, `INSERT INTO daybook.outbox (last_position, partition, topic, key, type, data)
		VALUES (currval('daybook.log_position'), 0, 't', 'k', 'command', '') ON CONFLICT DO NOTHING`)
	mustCommit(t, tx)
	if v := queryValue[int64](t, pool, `SELECT version FROM daybook.streams WHERE stream_id = $1`, id.String()); v != 2 {
		t.Errorf("got version %d, want 2", v)
	}
	// An explicit Check does detect the concurrent write.
	if _, err := store.Append(t.Context(), eventstore.Check(id, eventstore.Exactly(1))); !errors.Is(err, eventstore.ErrConflict) {
		t.Errorf("check of an old version: got %v, want a conflict", err)
	}
	mustAppend(t, store, eventstore.Check(id, eventstore.Exactly(2)))
}

func TestLockFailureInCallerTxIsErrBusy(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	a, b := newStream("a"), newStream("b")
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, newEvent("1")), eventstore.To(b, eventstore.NoStream, newEvent("1")))
	busy := func(name, code string, err error) {
		t.Helper()
		var pgErr *pgconn.PgError
		if !errors.Is(err, eventstore.ErrBusy) || !eventstore.IsRetryable(err) || !errors.As(err, &pgErr) || pgErr.Code != code {
			t.Errorf("%s: got %v, want ErrBusy from %s", name, err, code)
		}
	}

	holder := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, holder), eventstore.To(a, eventstore.Exactly(1), newEvent("2")))
	waiter := beginTx(t, pool)
	mustExec(t, waiter, `SET LOCAL lock_timeout = '20ms'`)
	_, err := livetest.InTx(store, waiter).Append(t.Context(), eventstore.To(a, eventstore.Exactly(1), newEvent("2")))
	busy("lock_timeout", "55P03", err)
	if err := waiter.Rollback(t.Context()); err != nil {
		t.Error(err)
	}

	// Provoke a deadlock: each transaction locks one stream and then waits for the other stream.
	other := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, other), eventstore.To(b, eventstore.Exactly(1), newEvent("2")))
	second := make(chan error, 1)
	go func() {
		_, err := livetest.InTx(store, other).Append(context.Background(), eventstore.To(a, eventstore.Exactly(1), newEvent("2")))
		second <- errors.Join(err, other.Rollback(context.Background()))
	}()
	awaitBlocked(t, pool, 1)
	_, err = livetest.InTx(store, holder).Append(t.Context(), eventstore.To(b, eventstore.Exactly(1), newEvent("2")))
	if err == nil { // PostgreSQL aborted the other transaction.
		mustCommit(t, holder)
		err = <-second
	} else {
		if err := holder.Rollback(t.Context()); err != nil {
			t.Error(err)
		}
		if err := <-second; err != nil {
			t.Errorf("the survivor of the deadlock: %v", err)
		}
	}
	busy("deadlock", "40P01", err)
}

// An append that deadlocks with an unrelated transaction is retried, and its caller sees no error.
func TestAppendRetriesDeadlock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	// PostgreSQL aborts the transaction whose deadlock_timeout expires first, which is the store's.
	poolCfg := pool.Config()
	poolCfg.ConnConfig.RuntimeParams["deadlock_timeout"] = "20ms"
	store := openStore(t, pool, pgstore.Config{})
	a, b := newStream("a"), newStream("b")
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, newEvent("1")), eventstore.To(b, eventstore.NoStream, newEvent("1")))
	mustExec(t, store.Pool(), `SELECT 1`)

	foreign := beginTx(t, pool)
	mustExec(t, foreign, `SET LOCAL deadlock_timeout = '60s'`)
	lock := `SELECT 1 FROM daybook.streams WHERE stream_id = $1 FOR UPDATE`
	mustExec(t, foreign, lock, b.String())
	appended := make(chan error, 1)
	go func() {
		_, err := store.Append(context.Background(), eventstore.To(a, eventstore.AnyVersion, newEvent("2")), eventstore.To(b, eventstore.AnyVersion, newEvent("2")))
		appended <- err
	}()
	awaitBlocked(t, pool, 1) // The append holds a and waits for b.
	mustExec(t, foreign, lock, a.String())
	mustCommit(t, foreign)
	if err := <-appended; err != nil {
		t.Errorf("the append: %v", err)
	}
	if n := queryValue[int](t, pool, `SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()`); n > 1 {
		t.Errorf("got %d deadlocks, want at most 1", n)
	}
	if got := len(logEvents(t, store, eventstore.Position{})); got != 4 {
		t.Errorf("%d events, want 4", got)
	}
}

// A lock timeout rolls back only its append, so the caller's transaction can read and append again.
func TestLockTimeoutLeavesCallerTxUsable(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	stream := eventstore.NewStreamID("account", "1")
	event := eventstore.EventData{Type: "account.opened"}
	if _, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, event)); err != nil {
		t.Fatal(err)
	}
	holder, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = holder.Rollback(ctx) }()
	if _, err := livetest.InTx(store, holder).Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); err != nil {
		t.Fatal(err)
	}

	tx, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	livetest.Exec(t, tx, "SET LOCAL lock_timeout = '10ms'")
	in := livetest.InTx(store, tx)
	for range 2 {
		if _, err := in.Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); !errors.Is(err, eventstore.ErrBusy) {
			t.Fatalf("append behind a lock: %v, want ErrBusy", err)
		}
	}
	if got := streamEvents(t, in, stream); len(got) != 1 {
		t.Fatalf("read after the timeouts: got %d events, want 1", len(got))
	}

	if err := holder.Rollback(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := in.Append(ctx, eventstore.To(stream, eventstore.Exactly(1), event)); err != nil {
		t.Errorf("append after the lock was released: %v", err)
	}
}
