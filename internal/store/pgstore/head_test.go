package pgstore_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// beginAppend appends one event in a new transaction and leaves the transaction open.
func beginAppend(t testing.TB, store *pgstore.Store, pool *pgxpool.Pool, data string) pgx.Tx {
	t.Helper()
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(newStream("open"), eventstore.NoStream, newEvent(data)))
	return tx
}

func safeHead(t testing.TB, store *pgstore.Store) eventstore.Position {
	t.Helper()
	p, err := store.SafeHead(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// A lower position commits after a higher one.
func TestReadersDoNotSkipLateCommit(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	other := openStore(t, pool, pgstore.Config{}) // another process
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("first")))
	a := beginAppend(t, store, pool, "a")
	b := mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("b")))
	for name, s := range map[string]*pgstore.Store{"same": store, "other": other} {
		list := logEvents(t, s, eventstore.Position{})
		if got := dataOf(list); !slices.Equal(got, []string{"first"}) {
			t.Fatalf("%s: got %q while a is uncommitted, want only first", name, got)
		}
		page, err := s.Log().ReadPage(t.Context(), list[0].Position, eventstore.Filter{}, 10)
		if err != nil || len(page.Events) != 0 || page.Through.After(list[0].Position) {
			t.Fatalf("%s: got page %+v, %v while a is uncommitted, want no progress", name, page, err)
		}
	}
	mustCommit(t, a)
	for name, s := range map[string]*pgstore.Store{"same": store, "other": other} {
		if got := dataOf(logEvents(t, s, eventstore.Position{})); !slices.Equal(got, []string{"first", "a", "b"}) {
			t.Errorf("%s: read %q, want first, a, b", name, got)
		}
	}
	if end := safeHead(t, store); end.Before(b.Token.Marks()[0].Position) {
		t.Errorf("got safe head %s, want it at or above b", end)
	}
}

// The log is ordered by position, not by transaction start.
func TestOrderDoesNotDependOnWhenTransactionsBegan(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustExec(t, pool, `CREATE TABLE work (i int)`)
	a := beginTx(t, pool)
	mustExec(t, a, `INSERT INTO work VALUES (1)`) // Assigns the transaction ID early.
	b := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, b), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("b")))
	mustCommit(t, b)
	first := logEvents(t, store, eventstore.Position{})
	mustAppend(t, livetest.InTx(store, a), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("a")))
	mustCommit(t, a)
	rest := logEvents(t, store, first[len(first)-1].Position)
	if got := append(dataOf(first), dataOf(rest)...); !slices.Equal(got, []string{"b", "a"}) {
		t.Errorf("got %q, want b, a", got)
	}
}

// Readers do not wait for the gap that a rollback leaves.
func TestRolledBackAppendDoesNotDelayReaders(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	if err := beginAppend(t, store, pool, "gone").Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("2")))
	if got := dataOf(logEvents(t, store, eventstore.Position{})); !slices.Equal(got, []string{"1", "2"}) {
		t.Errorf("got %q, want 1, 2", got)
	}
	// Rolling back to a savepoint removes the writer's registration. A later append in the same transaction registers
	// again.
	tx := beginTx(t, pool)
	inner, err := tx.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	mustAppend(t, livetest.InTx(store, inner), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("undone")))
	if err := inner.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("3")))
	if got := len(logEvents(t, store, eventstore.Position{})); got != 3 {
		t.Errorf("got %d events after the savepoint rollback, want 3", got)
	}
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("4")))
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("5")))
	if got := len(logEvents(t, store, eventstore.Position{})); got != 3 {
		t.Errorf("%d events while the transaction is open, want 3", got)
	}
	mustCommit(t, tx)
	if got := dataOf(logEvents(t, store, eventstore.Position{})); !slices.Equal(got, []string{"1", "2", "3", "4", "5"}) {
		t.Errorf("got %q, want 1 to 5", got)
	}
}

// Transactions commit between reading the safe head and reading the page. The reader must still get every event at or
// below the head.
func TestCommitsBetweenHeadAndPageReads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(40))
	store := openStore(t, pool, pgstore.Config{})
	rounds := testscale.N(10_000)
	if testscale.Factor() < 1 {
		rounds = max(100, rounds/4)
	}
	seed := rand.Uint64()
	t.Logf("seed %d", seed)

	ctx, cancel := context.WithCancel(context.Background())
	held := make(chan pgx.Tx, 6)
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for ctx.Err() == nil {
				tx, err := pool.Begin(context.Background())
				if err != nil {
					t.Error(err)
					return
				}
				if _, err = livetest.InTx(store, tx).Append(context.Background(), eventstore.To(newStream("w"), eventstore.NoStream, newEvent("1"), newEvent("2"))); err != nil {
					t.Error(err)
				}
				select {
				case held <- tx:
				case <-ctx.Done():
					if err := tx.Rollback(context.Background()); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	r := rand.New(rand.NewPCG(seed, 0))
	end := func() {
		tx := <-held
		var err error
		if r.IntN(5) == 0 {
			err = tx.Rollback(context.Background())
		} else {
			err = tx.Commit(context.Background())
		}
		if err != nil {
			t.Error(err)
		}
	}
	conn, err := store.Pool().Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	var cursor int64
	var got []int64
	for range rounds {
		tx, err := conn.Begin(ctx)
		if err != nil {
			t.Fatal(err)
		}
		end()
		safe, events, err := store.HeadSteps(ctx, tx, cursor, func() { end(); end() })
		if err != nil {
			t.Fatal(err)
		}
		if err := tx.Rollback(ctx); err != nil {
			t.Fatal(err)
		}
		for _, e := range events {
			if e.Position.Ordinal() > safe {
				t.Fatalf("a page gave position %s above the safe head %d", e.Position, safe)
			}
			got = append(got, e.Position.Ordinal())
		}
		cursor = max(cursor, safe)
	}
	conn.Release()
	cancel()
	writers.Wait()
	for len(held) > 0 {
		end()
	}
	want := livetest.QueryColumn[int64](t, pool, `SELECT position FROM daybook.events WHERE position <= $1 ORDER BY position`, cursor)
	if !slices.Equal(got, want) {
		t.Errorf("%d events read, %d lie at or below the cursor", len(got), len(want))
	}
	if len(want) < rounds/2 {
		t.Errorf("only %d events in %d rounds, too few for a meaningful test", len(want), rounds)
	}
}

func TestSafeHeadNeverDecreases(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	rounds := testscale.N(1000)
	errs := concurrently(8, func(i int) error {
		if i >= 4 { // writers
			for range rounds {
				tx, err := pool.Begin(context.Background())
				if err != nil {
					return err
				}
				if _, err := livetest.InTx(store, tx).Append(context.Background(), eventstore.To(newStream("w"), eventstore.NoStream, newEvent("1"))); err != nil {
					return err
				}
				if err := tx.Commit(context.Background()); err != nil {
					return err
				}
			}
			return nil
		}
		var last eventstore.Position
		for range rounds {
			p, err := store.SafeHead(context.Background())
			if err != nil {
				return err
			}
			if p.Before(last) {
				t.Errorf("the safe head decreased from %s to %s", last, p)
			}
			last = p
		}
		return nil
	})
	for _, err := range errs {
		if err != nil {
			t.Error(err)
		}
	}
}

// A reader crosses wide gaps in few pages.
func TestReadersSkipWideGaps(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	n := testscale.N(1000)
	for i := range n {
		mustExec(t, pool, `SELECT count(nextval('daybook.log_position')) FROM generate_series(1, 100)`)
		if i == n/2 { // a gap wider than the window of one page
			mustExec(t, pool, `SELECT setval('daybook.log_position', 1000000)`)
		}
		mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
	}
	mustExec(t, pool, `SELECT setval('daybook.log_position', 1500000)`) // a gap at the end
	late := openStore(t, pool, pgstore.Config{})
	for name, s := range map[string]*pgstore.Store{"early": store, "late": late} {
		if got := len(logEvents(t, s, eventstore.Position{})); got != n {
			t.Errorf("%s: %d events, want %d", name, got, n)
		}
		log, after, pages, seen := s.Log(), eventstore.Position{}, 0, 0
		for {
			page, err := log.ReadPage(t.Context(), after, eventstore.Filter{Types: []string{"test.happened"}}, 100)
			if err != nil {
				t.Fatal(err)
			}
			seen += len(page.Events)
			if pages++; !page.Through.After(after) {
				break
			}
			after = page.Through
		}
		if seen != n || pages > n/100+15 {
			t.Errorf("%s: got %d events in %d pages, want all events in few pages", name, seen, pages)
		}
	}
}

// A writer's advisory lock holds only 31 bits of the position above which it writes.
func TestSafeHeadBeyond31Bits(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustExec(t, pool, `CALL daybook.add_range(2140000001, 2150000001)`)
	mustExec(t, pool, `SELECT setval('daybook.log_position', 2147483640)`)
	before := eventstore.PositionAt(2147483640)
	var want []string
	for range 8 {
		open := beginAppend(t, store, pool, "open")
		mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1"), newEvent("2"), newEvent("3")))
		if got := dataOf(logEvents(t, store, before)); !slices.Equal(got, want) {
			t.Fatalf("read %d events while an append is open, want %d", len(got), len(want))
		}
		mustCommit(t, open)
		want = append(want, "open", "1", "2", "3")
		if got := dataOf(logEvents(t, store, before)); !slices.Equal(got, want) {
			t.Fatalf("read %d events, want %d", len(got), len(want))
		}
	}
	if end := safeHead(t, store); end.Ordinal() < 1<<31+20 {
		t.Errorf("got safe head %s, want one beyond 2^31", end)
	}
}
