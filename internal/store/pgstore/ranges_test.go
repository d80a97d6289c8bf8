package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// smallRanges returns a database whose table partitions hold 100 positions each.
func smallRanges(t testing.TB, opts ...pgtest.Option) *pgxpool.Pool {
	t.Helper()
	return pgtest.New(t, append(opts, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))...)
}

func rangeCount(t testing.TB, pool *pgxpool.Pool) int {
	t.Helper()
	return queryValue[int](t, pool, `SELECT count(*) FROM daybook.ranges`)
}

func TestAppendsCrossTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, run := range []bool{true, false} {
		t.Run(map[bool]string{true: "with Run", false: "without Run"}[run], func(t *testing.T) {
			t.Parallel()
			pool := smallRanges(t)
			store := openStore(t, pool, pgstore.Config{})
			ctx, cancel := context.WithCancel(context.Background())
			var running sync.WaitGroup
			if run {
				running.Go(func() {
					if err := store.Run(ctx); err != nil {
						t.Errorf("Run: %v", err)
					}
				})
			}
			rounds := testscale.N(1000)
			if testscale.Factor() < 1 {
				rounds = max(40, rounds*2/5) // A round uses 24 positions, and a table partition holds 100.
			}
			for _, err := range concurrently(8, func(int) error {
				id := newStream("cross")
				for i := range rounds {
					if _, err := store.Append(ctx, eventstore.To(id, eventstore.Exactly(eventstore.Version(3*i)), manyEvents(3)...)); err != nil {
						return fmt.Errorf("append %d: %w", i, err)
					}
				}
				return nil
			}) {
				if err != nil {
					t.Error(err)
				}
			}
			if want, got := 8*3*rounds, len(logEvents(t, store, eventstore.Position{})); got != want {
				t.Errorf("%d events, want %d", got, want)
			}
			cancel()
			running.Wait()
		})
	}
}

// An append that does not fit into the existing table partitions adds more.
func TestLargeAppendAddsTablePartitions(t *testing.T) {
	t.Parallel()
	store := openStore(t, smallRanges(t), pgstore.Config{})
	id := newStream("large")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, manyEvents(1000)...))
	if got := len(streamEvents(t, store, id)); got != 1000 {
		t.Errorf("got %d events, want 1000", got)
	}
}

// If table partitions cannot be added, appends return ErrNoRange. They succeed again once partitions can be added.
func TestAppendReturnsErrNoRange(t *testing.T) {
	t.Parallel()
	pool := smallRanges(t)
	store := openStore(t, pool, pgstore.Config{})
	mustExec(t, pool, `ALTER FUNCTION daybook.ensure_ranges(int) RENAME TO ensure_ranges_gone`)
	mustExec(t, pool, `SELECT setval('daybook.log_position', 1000)`)
	for name, w := range map[string]eventstore.Write{
		"exact": eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")),
		"any":   eventstore.To(newStream("s"), eventstore.AnyVersion, newEvent("1")),
	} {
		_, err := store.Append(t.Context(), w)
		if !errors.Is(err, postgres.ErrNoRange) || errors.Is(err, eventstore.ErrUnconfirmed) {
			t.Errorf("%s: got %v, want ErrNoRange", name, err)
		}
	}
	tx := beginTx(t, pool)
	if _, err := livetest.InTx(store, tx).Append(t.Context(), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1"))); !errors.Is(err, postgres.ErrNoRange) {
		t.Errorf("WithTx: got %v, want ErrNoRange", err)
	}
	if h := store.Health(t.Context()); h.Ready || h.State != "ranges low" {
		t.Errorf("got health %+v, want state \"ranges low\"", h)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.streams WHERE version > 0`); n != 0 {
		t.Errorf("got %d streams with a version above 0, want none", n)
	}
	mustExec(t, pool, `ALTER FUNCTION daybook.ensure_ranges_gone(int) RENAME TO ensure_ranges`)
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
}

func TestEnsureRangesFromManySessions(t *testing.T) {
	t.Parallel()
	pool := smallRanges(t)
	before := rangeCount(t, pool)
	for _, err := range concurrently(8, func(int) error {
		_, err := pool.Exec(context.Background(), `SELECT daybook.ensure_ranges(9)`)
		return err
	}) {
		if err != nil {
			t.Error(err)
		}
	}
	if before != 3 || rangeCount(t, pool) != 9 {
		t.Errorf("got %d table partitions before and %d after, want 3 and 9", before, rangeCount(t, pool))
	}
	gaps := queryValue[int](t, pool, `SELECT count(*) FROM daybook.ranges a WHERE NOT EXISTS (SELECT FROM daybook.ranges b WHERE b.first_position = a.next_position)`)
	if gaps != 1 {
		t.Errorf("%d table partitions have no successor, want only the last", gaps)
	}
	if n := queryValue[int](t, pool, `SELECT daybook.ensure_ranges(2)`); n != 0 {
		t.Errorf("added %d unneeded table partitions", n)
	}
}

// Attaching table partitions does not wait for open appends, and appends do not wait for it.
func TestEnsureRangesDoesNotBlockAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := smallRanges(t)
	store := openStore(t, pool, pgstore.Config{})
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(store, tx), eventstore.To(newStream("open"), eventstore.NoStream, newEvent("1")))
	reader := beginTx(t, pool)
	_ = queryValue[int](t, reader, `SELECT count(*) FROM daybook.events`)

	adding := beginTx(t, pool)
	mustExec(t, adding, `SET LOCAL lock_timeout = '5s'`)
	if n := queryValue[int](t, adding, `SELECT daybook.ensure_ranges(10)`); n == 0 {
		t.Fatal("no table partitions were added")
	}
	// The transaction that added them is still open.
	spareConn, err := pool.Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer spareConn.Release()
	within(t, testTimeout, "an append during ATTACH PARTITION", func() {
		mustAppend(t, store, eventstore.To(newStream("beside"), eventstore.NoStream, newEvent("1")))
	})
	within(t, testTimeout, "a read during ATTACH PARTITION", func() { logEvents(t, store, eventstore.Position{}) })
	mustCommit(t, adding)
	mustCommit(t, tx)
	if got := len(logEvents(t, store, eventstore.Position{})); got != 2 {
		t.Errorf("got %d events, want 2", got)
	}
}

// A parent's statement trigger does not fire for a direct insert into a table partition.
func TestEveryTablePartitionHasTriggers(t *testing.T) {
	t.Parallel()
	pool := smallRanges(t)
	mustExec(t, pool, `SELECT daybook.ensure_ranges(5)`)
	rows, err := pool.Query(t.Context(), `
SELECT c.relname::text, coalesce(string_agg(t.tgname || ' ' || (t.tgtype & 1)::text, ',' ORDER BY t.tgname), '')
  FROM pg_class c LEFT JOIN pg_trigger t ON t.tgrelid = c.oid AND t.tgenabled = 'O'
 WHERE c.relnamespace = 'daybook'::regnamespace AND c.relkind IN ('r', 'p') AND c.relname ~ '^(events|outbox)(_[0-9]+)?$' GROUP BY 1`)
	if err != nil {
		t.Fatal(err)
	}
	tables := 0
	var name, triggers string
	if _, err := pgx.ForEachRow(rows, []any{&name, &triggers}, func() error {
		tables++
		want := "register 0"
		if strings.HasPrefix(name, "events") {
			want = "refuse_change 0,register 0"
		}
		if name == "events" { // a deletion names only the parent table
			want = "await_tagging 0," + want
		}
		if triggers != want {
			t.Errorf("%s has the triggers %q, want %q", name, triggers, want)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if tables != 12 {
		t.Errorf("looked at %d tables, want 12", tables)
	}
	// A writer is registered if it holds an advisory lock in the class of the position sequence.
	for _, insert := range []string{
		`INSERT INTO daybook.events_101 (position, version, id, partition, stream_id, type, data) VALUES (150, 1, gen_random_uuid(), 0, 's-1', 't', '')`,
		`INSERT INTO daybook.outbox_101 (first_position, last_position, partition, topic, key, type, data) VALUES (151, 151, 0, 't', 'k', 'c', '')`,
		`INSERT INTO daybook.events (version, id, partition, stream_id, type, data) VALUES (1, gen_random_uuid(), 0, 's-2', 't', '')`,
	} {
		tx := beginTx(t, pool)
		mustExec(t, tx, insert)
		if n := queryValue[int](t, tx, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 AND pid = pg_backend_pid()
			AND classid = 'daybook.log_position'::regclass::oid`); n != 1 {
			t.Errorf("got %d registrations after %s, want 1", n, insert)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func TestReadStreamAcrossManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := smallRanges(t)
	store := openStore(t, pool, pgstore.Config{})
	id, early := newStream("long"), newStream("early")
	mustAppend(t, store, eventstore.To(early, eventstore.NoStream, newEvent("0")))
	const appends, each = 50, 50
	for i := range appends {
		list := make([]eventstore.EventData, each)
		for k := range list {
			list[k] = newEvent(fmt.Sprint(i*each + k + 1))
		}
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(eventstore.Version(i*each)), list...))
	}
	if n := rangeCount(t, pool); n <= 16 {
		t.Fatalf("got %d table partitions, want more than 16", n)
	}
	late := openStore(t, pool, pgstore.Config{}) // knows all table partitions from the start
	for name, s := range map[string]*pgstore.Store{"early": store, "late": late} {
		list := streamEvents(t, s, id)
		if len(list) != appends*each {
			t.Errorf("%s: %d events, want %d", name, len(list), appends*each)
		}
		for i, e := range list {
			if string(e.Data) != fmt.Sprint(i+1) || e.Version != eventstore.Version(i+1) {
				t.Fatalf("%s: event %d is version %d with %q", name, i, e.Version, e.Data)
			}
		}
		if got := len(streamEvents(t, s, early)); got != 1 {
			t.Errorf("%s: %d events of the early stream, want 1", name, got)
		}
		if got := len(streamEvents(t, s, newStream("none"))); got != 0 {
			t.Errorf("%s: got %d events of an absent stream, want 0", name, got)
		}
		var some []string
		for e, err := range s.ReadStream(t.Context(), id, eventstore.Range{From: 1100, To: 2300, Limit: 1150}) {
			if err != nil {
				t.Fatal(err)
			}
			some = append(some, string(e.Data))
		}
		if len(some) != 1150 || some[0] != "1100" || some[1149] != "2249" {
			t.Errorf("%s: got %d events for the range, want versions 1100 to 2249", name, len(some))
		}
	}
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(late, tx), eventstore.To(id, eventstore.Exactly(appends*each), newEvent("mine")))
	if got := len(streamEvents(t, livetest.InTx(late, tx), id)); got != appends*each+1 {
		t.Errorf("the transaction sees %d events, want its own event too", got)
	}
}

func TestNewTablePartitionsInheritAccessRules(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := smallRanges(t)
	mustExec(t, pool, `ALTER DEFAULT PRIVILEGES IN SCHEMA daybook GRANT SELECT ON TABLES TO PUBLIC;
		GRANT SELECT ON daybook.events TO PUBLIC; ALTER TABLE daybook.events ENABLE ROW LEVEL SECURITY`)
	skipPositions(t, openStore(t, pool, pgstore.Config{}), 300)
	if !queryValue[bool](t, pool, "SELECT relrowsecurity FROM pg_class WHERE oid = 'daybook.events_401'::regclass") {
		t.Error("events_401 bypasses the policies of events")
	}
	if queryValue[bool](t, pool, "SELECT has_table_privilege('public', 'daybook.outbox_401', 'SELECT')") {
		t.Error("outbox_401 is readable, and outbox is not")
	}
}
