package pgstore_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// With 200 table partitions, a read near the head must lock only a few. A server's lock table has room for only a few
// thousand locks.
func TestReadsNearHeadLockFewTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const size, ranges, most = 1000, 200, 10
	// Other relations are not counted, because their number varies from run to run.
	const lockedSQL = `
SELECT count(DISTINCT l.relation) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation WHERE c.relispartition AND c.relkind = 'r' AND l.pid = `
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: size}))
	mustExec(t, pool, `SELECT daybook.ensure_ranges(100)`)
	mustExec(t, pool, `SELECT setval('daybook.log_position', $1)`, size*(ranges-100))
	mustExec(t, pool, `SELECT daybook.ensure_ranges(100)`)
	mustExec(t, pool, `SELECT setval('daybook.log_position', $1)`, size*(ranges-2)+500)
	if n := rangeCount(t, pool); n < ranges {
		t.Fatalf("got %d table partitions, want at least 200", n)
	}
	hookLocks := -1
	id := newStream("recent")
	first := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}, Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		return tx.QueryRow(ctx, lockedSQL+"pg_backend_pid()").Scan(&hookLocks)
	})})
	end := mustAppend(t, first, eventstore.To(id, eventstore.NoStream, manyEvents(50)...)).Token.Marks()[0].Position.Ordinal()
	store := openStore(t, pool, pgstore.Config{}) // simulates a newly started process

	locks := func(what string, do func(tx pgx.Tx)) int {
		t.Helper()
		tx := beginTx(t, store.Pool())
		pid := tx.Conn().PgConn().PID()
		do(tx)
		n := queryValue[int](t, pool, lockedSQL+"$1", pid)
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s: %d locks", what, n)
		return n
	}
	read := func(after int64) func(tx pgx.Tx) {
		return func(tx pgx.Tx) {
			if safe, events, err := store.HeadSteps(t.Context(), tx, after, nil); err != nil || safe != end || (after < end && len(events) == 0) {
				t.Fatalf("safe %d, %d events, %v; want safe %d", safe, len(events), err, end)
			}
		}
	}
	for what, do := range map[string]func(pgx.Tx){
		"safe head at the end":      read(end),
		"safe head and a near page": read(end - 20),
		"first read of a process": func(tx pgx.Tx) {
			if err := store.FirstReading(t.Context(), tx); err != nil {
				t.Fatal(err)
			}
		},
		"a near page of the outbox": func(tx pgx.Tx) {
			page, err := store.OutboxPage(t.Context(), tx, protocol.OutboxQuery{Partition: protocol.AllPartitions, After: eventstore.PositionAt(end - 20), Limit: 10})
			if err != nil || len(page.Messages) != 10 {
				t.Fatalf("got %d messages, %v, want 10", len(page.Messages), err)
			}
		},
		"a near page of one topic and partition": func(tx pgx.Tx) {
			page, err := store.OutboxPage(t.Context(), tx, protocol.OutboxQuery{Topic: "all", Partition: 3, After: eventstore.PositionAt(end - 20), Limit: 10})
			if err != nil || page.Through.Ordinal() != end {
				t.Fatalf("got %+v, %v, want a page through the end", page, err)
			}
		},
		"a recent stream": func(tx pgx.Tx) {
			if got := len(streamEvents(t, livetest.InTx(store, tx), id)); got != 50 {
				t.Fatalf("got %d events, want 50", got)
			}
		},
	} {
		if n := locks(what, do); n >= most {
			t.Errorf("%s locks %d table partitions, want fewer than %d", what, n, most)
		}
	}
	if hookLocks < 0 || hookLocks >= most {
		t.Errorf("an append with a hook locks %d table partitions, want fewer than %d", hookLocks, most)
	}
	// Control: an unbounded read locks every table partition.
	if n := locks("unbounded", func(tx pgx.Tx) {
		mustExec(t, tx, `SELECT max(position) FROM daybook.events`)
	}); n < ranges {
		t.Errorf("control: an unbounded read locks only %d table partitions", n)
	}
}
