package deadletter

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// No query scans a whole table of dead letters or events. At full scale the store has a million open and half a million
// closed dead letters, 100,000 blocked keys and five million events. Durations are only logged.
func TestQueriesUseIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{Fresh: time.Nanosecond})
	fx.worker("orders")
	fx.worker("bills")
	open, closed, blocked, events := testscale.N(1_000_000), testscale.N(250_000), testscale.N(100_000), testscale.N(5_000_000)
	if testscale.Factor() < 1 { // enough rows for the planner to prefer an index
		open, closed, blocked, events = 30_000, 10_000, 3_000, 50_000
	}
	fx.insertLetters("orders", open, "parked", "NULL")
	fx.exec(`INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position, queued)
		SELECT consumer, version, sequence, partition, 'parked', position, position + 10, 3 FROM daybook.letters WHERE consumer = 'orders' AND position <= 1000 + $1::int`, blocked)
	fx.exec(`UPDATE daybook.letters SET position = position + 100000000 WHERE consumer = 'orders'`)
	fx.exec(`UPDATE daybook.parked SET first_position = first_position + 100000000, last_position = last_position + 100000000`)
	fx.insertLetters("orders", closed, "applied", "clock_timestamp() - i * interval '1 second'")
	fx.insertLetters("bills", closed, "discarded", "clock_timestamp() - i * interval '1 second'")
	fx.exec(`ALTER TABLE daybook.events_1 DISABLE TRIGGER ALL`)
	fx.exec(`INSERT INTO daybook.events_1 (position, version, id, partition, stream_id, type, data)
		SELECT i, 1, gen_random_uuid(), i % 64, 'order-' || i, 'order.paid', 'x' FROM generate_series(1, $1::int) i`, events)
	fx.exec(`VACUUM ANALYZE`)

	sample := must[Page](t)(fx.letters.List(t.Context(), Filter{Limit: 1})).Letters[0]
	discarded := must[Page](t)(fx.letters.List(t.Context(), Filter{State: Discarded, Limit: 1})).Letters[0]
	fingerprint := sample.Fingerprint
	timed := func(name string, f func(ctx context.Context) error) {
		t.Helper()
		ctx := context.Background()
		began := time.Now()
		if err := f(ctx); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		took := time.Since(began)
		t.Logf("%-40s %v", name, took.Round(time.Millisecond))
		if limit := 500 * time.Millisecond; took > limit && testscale.Factor() >= 1 {
			t.Logf("%s took %v, more than %v", name, took, limit)
		}
	}
	list := func(name string, f Filter) {
		t.Helper()
		timed("list: "+name, func(ctx context.Context) error {
			p, err := fx.letters.List(ctx, f)
			f.After = p.Next
			return err
		})
		after := must[*cursor](t)(f.decodeCursor())
		sql, args := f.listSQL(after)
		fx.wantIndex(name, sql, args)
	}
	list("all", Filter{})
	list("of a consumer", Filter{Consumer: "orders"})
	list("of a partition key", Filter{Consumer: "orders", Version: 1, Sequence: sample.Sequence})
	list("of a group", Filter{Consumer: "orders", Version: 1, Fingerprint: fingerprint})
	list("of a group of any consumer", Filter{Fingerprint: fingerprint})
	list("of an unknown type", Filter{Type: "order.none"})
	list("since a time", Filter{Since: fx.base.Add(-time.Minute)})
	list("closed", Filter{State: Closed})
	list("discarded", Filter{State: Discarded})
	list("discarded, of another consumer", Filter{State: Discarded, Consumer: "orders"})

	timed("groups", func(ctx context.Context) error { _, err := fx.letters.Groups(ctx, Filter{}); return err })
	timed("groups of a consumer", func(ctx context.Context) error {
		_, err := fx.letters.Groups(ctx, Filter{Consumer: "orders", Version: 1})
		return err
	})
	sql, args := Filter{}.groupsSQL()
	fx.wantIndex("groups", sql, args)
	timed("show", func(ctx context.Context) error { _, err := fx.letters.Show(ctx, sample.ID); return err })
	for name, sql := range map[string]string{"show": showSQL, "actions": actionsSQL} {
		fx.wantIndex(name, sql, []any{sample.ID})
	}
	key := []any{"orders", 1, "", sample.Sequence}
	fx.wantIndex("blocked key", blockedKeySQL, key)
	fx.wantIndex("planned", plannedSQL, key)
	timed("status", func(ctx context.Context) error { _, err := tools.Status(ctx, fx.letters); return err })
	timed("preview of a group", func(ctx context.Context) error {
		_, err := fx.letters.Preview(ctx, OfGroup(fingerprint))
		return err
	})
	timed("redrive of a dead letter", func(ctx context.Context) error {
		_, err := fx.letters.Redrive(ctx, One(sample.ID), operator)
		return err
	})
	owner := fx.letters.owner("orders", 1)
	sql, args = OfGroup(fingerprint).matchSQL(owner, "first AND NOT planned")
	fx.wantIndex("items of a plan", sql, args)
	sql, args = One(sample.ID).matchSQL(owner, "first")
	fx.wantIndex("one dead letter", sql, args)
	fx.wantIndex("owners", ownersSQL, []any{"", fingerprint, "", "", "", "", ""})
	_ = owner.CreatePlan(t.Context(), indexedTx{fx: fx}, parking.Plan{Query: sql, Args: args, Result: "total"}, operator.by())
	_, _ = owner.Discard(t.Context(), indexedTx{fx: fx}, sample.stored(), operator.by())
	_, _, _ = owner.Reopen(t.Context(), indexedTx{fx: fx}, discarded.stored(), operator.by())
	fx.wantIndex("later dead letter", letterAtSQL, []any{"orders", 1, "", 5})
	_, _ = fx.letters.findLater(t.Context(), indexedTx{fx: fx}, Letter{Partition: 5, Sequence: "order-5"}, source{}, 5, 50)
	_, _, _ = parking.Prune(t.Context(), indexedTx{fx: fx}, owner.Schema, time.Second, pruneBatch)
	timed("prune of one batch", func(ctx context.Context) error {
		return fx.letters.write(ctx, "prune", func(tx pgx.Tx) error {
			_, _, err := parking.Prune(ctx, tx, owner.Schema, time.Second, pruneBatch)
			return err
		})
	})

	// Check the test itself: a query on an unindexed column must be detected as a sequential scan.
	if plan := fx.explain(`SELECT count(*) FROM {schema}.letters WHERE handler = $1`, []any{"x"}); len(seqScan.FindAllString(plan, -1)) == 0 {
		t.Errorf("no sequential scan detected in an unindexed query:\n%s", plan)
	}
}

// indexedTx requires an index for the first statement of an operation, and then aborts the operation.
type indexedTx struct {
	pgx.Tx
	fx *fixture
}

func (tx indexedTx) Exec(_ context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	tx.fx.wantIndex(sql, sql, args)
	return pgconn.CommandTag{}, pgx.ErrTxClosed
}

func (tx indexedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	tx.fx.wantIndex(sql, sql, args)
	return tx.fx.pool.Query(ctx, "SELECT 1 / 0")
}

func (tx indexedTx) QueryRow(_ context.Context, sql string, args ...any) pgx.Row {
	tx.fx.wantIndex(sql, sql, args)
	return nil
}

var seqScan = regexp.MustCompile(`Seq Scan on (letters|events\w*|redrive_items|letter_actions|outbox\w*)`)

func (fx *fixture) wantIndex(name, sql string, args []any) {
	fx.t.Helper()
	plan := fx.explain(sql, args)
	if found := seqScan.FindString(plan); found != "" || !strings.Contains(plan, "Index") {
		fx.t.Errorf("%s: want only index scans, found %q in:\n%s", name, found, plan)
	}
}

// explain returns the query plan of a statement with the given arguments.
func (fx *fixture) explain(sql string, args []any) string {
	fx.t.Helper()
	var lines []string
	err := fx.letters.write(fx.t.Context(), "explain", func(tx pgx.Tx) error {
		rows, err := tx.Query(fx.t.Context(), "EXPLAIN "+fx.letters.sql(sql), args...)
		if err != nil {
			return err
		}
		lines, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	if err != nil {
		fx.t.Errorf("%v\n%s", err, fmt.Sprint(sql, args))
	}
	return strings.Join(lines, "\n")
}
