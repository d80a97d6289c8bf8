package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// subscribe registers a consumer with one segment at the given checkpoint. If topic is not empty, the consumer
// subscribes to it.
func subscribe(t testing.TB, pool *pgxpool.Pool, consumer, topic string, checkpoint int64) {
	t.Helper()
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'relay')`, consumer)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, floor) VALUES ($1, 1, 0, 0, 63, $2)`, consumer, checkpoint)
	if topic != "" {
		mustExec(t, pool, `INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ($1, 'group of ' || $2, $2, 1)`, topic, consumer)
	}
}

// subscribeCaughtUpReader subscribes to every test topic with a checkpoint beyond all messages.
func subscribeCaughtUpReader(t testing.TB, pool *pgxpool.Pool) {
	t.Helper()
	subscribe(t, pool, "reader", "", 1<<60)
	mustExec(t, pool, `INSERT INTO daybook.subscribers (topic, group_name, consumer, version)
		SELECT unnest(ARRAY['all', 'some', 'public', 'commands']), 'readers', 'reader', 1`)
}

func setCheckpoint(t testing.TB, pool *pgxpool.Pool, consumer string, checkpoint int64) {
	t.Helper()
	mustExec(t, pool, `UPDATE daybook.segments SET floor = $2 WHERE consumer = $1`, consumer, checkpoint)
}

func mustClean(t testing.TB, store *pgstore.Store) protocol.CleanReport {
	t.Helper()
	report, err := store.Outbox().Clean(context.Background(), time.Hour)
	if err != nil {
		t.Fatalf("clean: %v", err)
	}
	return report
}

// countOutboxRows returns the number of outbox rows, and how many of them end at or below the given position.
func countOutboxRows(t testing.TB, pool *pgxpool.Pool, below int64) (all, low int) {
	t.Helper()
	return queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox`), queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE last_position <= $1`, below)
}

// Clean deletes only messages that the relay has sent and every subscriber has processed. The safe head never
// decreases.
func TestCleanStopsAtLowestCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 5000}))
	store := openStore(t, pool, pgstore.Config{Routes: routes()})
	for range 120 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(100)...))
	}
	total := func(beyond int64) int {
		return queryValue[int](t, pool, `SELECT count(*) FROM copied WHERE last_position > $1`, beyond)
	}
	mustExec(t, pool, `CREATE TABLE copied AS SELECT last_position FROM daybook.outbox`)
	check := func(what string, cleaned int64) protocol.CleanReport {
		t.Helper()
		report := mustClean(t, store)
		all, low := countOutboxRows(t, pool, cleaned)
		if want := total(cleaned); low != 0 || report.Cleaned.Ordinal() != cleaned || all != want {
			t.Errorf("%s: got %+v and %d rows, %d of them at or below %d, want %d rows, all above", what, report, all, low, cleaned, want)
		}
		if page, err := store.Outbox().ReadPage(t.Context(), wholeOutbox); err != nil || page.Cleaned.Ordinal() != cleaned {
			t.Errorf("%s: the reader got cleaned position %s, %v, want the same as Clean", what, page.Cleaned, err)
		}
		return report
	}
	subscribeCaughtUpReader(t, pool)
	check("without a relay", 0)
	subscribe(t, pool, "outbox-relay", "", 2000)
	subscribe(t, pool, "view", "all", 1500)
	subscribe(t, pool, "search", "some", 1000)
	check("slowest subscriber", 1000)
	setCheckpoint(t, pool, "search", 7000)
	check("next slowest subscriber", 1500)
	setCheckpoint(t, pool, "view", 9000)
	check("relay is slowest", 2000)
	setCheckpoint(t, pool, "outbox-relay", 8000)
	if report := check("inside the last block of a table partition", 7000); report.Ranges != 0 || queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox_1`) != 0 {
		// Table partition 1 ends at 5,000, but the block of its last row ends at 8,191.
		t.Errorf("got %+v, want the rows deleted but no table partition emptied", report)
	}
	setCheckpoint(t, pool, "search", 9000)
	setCheckpoint(t, pool, "outbox-relay", 9000)
	if report := check("past a table partition", 9000); report.Ranges != 1 {
		t.Errorf("got %+v, want 1 table partition emptied", report)
	}
	if !queryValue[bool](t, pool, `SELECT outbox_emptied FROM daybook.ranges WHERE first_position = 1`) {
		t.Error("the table partition is not marked as emptied")
	}
	// When everything is processed, the last row is retained, because it marks the end of the log.
	insertMessage(t, pool, "commands", "k", "last")
	end, err := store.SafeHead(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"view", "search", "outbox-relay"} {
		setCheckpoint(t, pool, name, end.Ordinal())
	}
	mustClean(t, store)
	if got := queryValue[string](t, pool, `SELECT string_agg(first_position::text || ' ' || topic, ',') FROM daybook.outbox`); got != end.String()+" commands" {
		t.Errorf("got remaining rows %q, want only the row at %s", got, end)
	}
	if again := mustClean(t, store); again.Rows != 0 || again.Ranges != 0 || len(again.Lost) != 0 {
		t.Errorf("second Clean: got %+v, want nothing done", again)
	}
	fresh := openStore(t, pool, pgstore.Config{})
	if head, err := fresh.SafeHead(t.Context()); err != nil || head != end {
		t.Errorf("new store: got safe head %s, %v, want %s", head, err, end)
	}
	if head, err := store.SafeHead(t.Context()); err != nil || head != end {
		t.Errorf("got safe head %s, %v, want %s", head, err, end)
	}
	// The cleaned position never decreases.
	setCheckpoint(t, pool, "view", 10)
	if report := mustClean(t, store); report.Cleaned != end {
		t.Errorf("the cleaned position decreased to %s", report.Cleaned)
	}
}

// The cleaned position must be committed before rows are deleted. Otherwise a reader could miss a message without
// learning that it was cleaned.
func TestDropCleanedNeedsItsOwnTransaction(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(100)...))
	subscribe(t, pool, "outbox-relay", "", 100)
	subscribeCaughtUpReader(t, pool)
	tx := beginTx(t, pool)
	mustExec(t, tx, `SELECT daybook.raise_cleaned('1 hour')`)
	_, err := tx.Exec(t.Context(), `SELECT daybook.drop_cleaned(10)`)
	var pgErr *pgconn.PgError
	if !errors.As(err, &pgErr) || pgErr.Code != "DB001" {
		t.Errorf("got %v, want SQLSTATE DB001", err)
	}
}

// Clean does not wait for a long-running reader of a table partition, and does not make others queue behind it.
func TestCleanDoesNotWaitForReaders(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 5000}))
	store := openStore(t, pool, pgstore.Config{Routes: routes()})
	for range 60 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(200)...))
	}
	subscribe(t, pool, "outbox-relay", "", 9000)
	subscribeCaughtUpReader(t, pool)
	reader := beginTx(t, pool)
	mustExec(t, reader, `SELECT count(*) FROM daybook.outbox`)
	stop := make(chan struct{})
	var writers sync.WaitGroup
	writers.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := store.Append(context.Background(), eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x"))); err != nil {
				t.Errorf("append: %v", err)
				return
			}
			if _, err := store.Outbox().ReadPage(context.Background(), wholeOutbox); err != nil {
				t.Errorf("read: %v", err)
				return
			}
		}
	})
	var report protocol.CleanReport
	within(t, testTimeout, "Clean", func() { report = mustClean(t, store) })
	close(stop)
	within(t, testTimeout, "an append and a read", writers.Wait) // the reader stays open, so a blocked call never returns
	if _, low := countOutboxRows(t, pool, 9000); low != 0 || report.Ranges != 0 || report.Rows == 0 {
		t.Errorf("got %+v and %d uncleaned rows, want all rows deleted and no table partition emptied", report, low)
	}
	// Others queue behind Clean for as long as it waits for the lock.
	const lockTimeoutSQL = `
SELECT split_part(setting, '=', 2)::interval FROM pg_proc, unnest(proconfig) setting
 WHERE oid = 'daybook.drop_cleaned'::regproc AND setting LIKE 'lock_timeout=%'`
	if limit := queryValue[time.Duration](t, pool, lockTimeoutSQL); limit <= 0 || limit > time.Second {
		t.Errorf("Clean has a lock timeout of %s, want at most 1s", limit)
	}
	if err := reader.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if report := mustClean(t, store); report.Ranges != 1 {
		t.Errorf("after the reader finished: got %+v, want 1 table partition emptied", report)
	}
}

// Readers at random positions race with Clean. A message may be missing from a page only if it is at or below the
// page's Cleaned position.
func TestOutboxPageReportsCleanedPosition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 500}))
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	const appends, size = 120, 50
	for range appends {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(size)...))
	}
	positions := make([]int64, 0, appends*size)
	for _, e := range logEvents(t, store, eventstore.Position{}) {
		positions = append(positions, e.Position.Ordinal())
	}
	end := positions[len(positions)-1]
	subscribe(t, pool, "outbox-relay", "", 0)
	subscribeCaughtUpReader(t, pool)
	done := make(chan struct{})
	var readers sync.WaitGroup
	missing := make([]int, 3)
	for r := range missing {
		readers.Go(func() {
			outbox, rng := store.Outbox(), rand.New(rand.NewPCG(uint64(r), 7))
			for {
				select {
				case <-done:
					return
				default:
				}
				after := positions[rng.IntN(len(positions))] - 1
				page, err := outbox.ReadPage(context.Background(), protocol.OutboxQuery{Topic: "all", Partition: protocol.AllPartitions, After: eventstore.PositionAt(after), Limit: 1 + rng.IntN(60)})
				if err != nil {
					t.Errorf("read: %v", err)
					return
				}
				k := 0
				for _, p := range positions {
					if p <= after || p > page.Through.Ordinal() {
						continue
					}
					if k < len(page.Messages) && page.Messages[k].Position.Ordinal() == p {
						k++
						continue
					}
					missing[r]++
					if p > page.Cleaned.Ordinal() {
						t.Errorf("page after %d through %s, cleaned to %s: message %d is missing", after, page.Through, page.Cleaned, p)
						return
					}
				}
			}
		})
	}
	for checkpoint := int64(100); checkpoint <= end; checkpoint += 197 {
		setCheckpoint(t, pool, "outbox-relay", checkpoint)
		mustClean(t, store)
	}
	close(done)
	readers.Wait()
	if total := missing[0] + missing[1] + missing[2]; total == 0 {
		t.Error("no reader missed a message, so the race was not exercised")
	}
	if ranges := queryValue[int](t, pool, `SELECT count(*) FROM daybook.ranges WHERE outbox_emptied`); ranges < 5 {
		t.Errorf("got %d emptied table partitions, want at least 5", ranges)
	}
}

// The runtime role can clean the outbox, but cannot delete or change its rows directly.
func TestRuntimeRoleCleansOutbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const schema = "Day-Book"
	owner := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, RangeSize: 100}))
	pool := rolePool(t, owner, schema)
	store := openStore(t, pool, pgstore.Config{Schema: schema, Routes: routes()})
	// An append that finds no table partition leaves a gap. Without gaps, the 28th append ends at position 8400.
	mustExec(t, pool, `SELECT "Day-Book".ensure_ranges(100)`)
	for range 30 {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(300)...))
	}
	mustExec(t, pool, `INSERT INTO "Day-Book".consumers (consumer, version, kind) VALUES ('outbox-relay', 2, 'relay')`)
	mustExec(t, pool, `INSERT INTO "Day-Book".segments (consumer, version, segment, first_partition, last_partition, floor) VALUES ('outbox-relay', 2, 0, 0, 63, 8400)`)
	mustExec(t, pool, `INSERT INTO "Day-Book".outbox_tails (consumer, version, topic, partition, position) VALUES ('outbox-relay', 2, 't', 0, 5)`)
	mustExec(t, pool, `INSERT INTO "Day-Book".subscribers (topic, group_name, consumer, version) SELECT unnest(ARRAY['all', 'some', 'public']), 'g', 'outbox-relay', 2`)
	report := mustClean(t, store)
	if report.Ranges < 40 || report.Cleaned.Ordinal() != 8400 {
		t.Errorf("got %+v, want 8400 cleaned and at least 40 table partitions emptied", report)
	}
	if _, _, err := store.Outbox().Epochs(t.Context()); err != nil {
		t.Error(err)
	}
	for _, sql := range []string{
		`DELETE FROM "Day-Book".outbox`, `TRUNCATE "Day-Book".outbox_9001`, `UPDATE "Day-Book".outbox SET topic = 'x'`,
		`UPDATE "Day-Book".store SET outbox_cleaned = 99999`, `DELETE FROM "Day-Book".epochs`, `UPDATE "Day-Book".ranges SET outbox_emptied = true`,
	} {
		_, err := pool.Exec(t.Context(), sql)
		var pgErr *pgconn.PgError
		if !errors.As(err, &pgErr) || pgErr.Code != "42501" {
			t.Errorf("%s: got %v, want permission denied", sql, err)
		}
	}
	stranger := "Stranger-" + fmt.Sprint(rand.Int())
	mustExec(t, owner, `CREATE ROLE `+pgx.Identifier{stranger}.Sanitize())
	t.Cleanup(func() {
		mustExec(t, owner, `DROP OWNED BY `+pgx.Identifier{stranger}.Sanitize()+`; DROP ROLE `+pgx.Identifier{stranger}.Sanitize(), pgx.QueryExecModeSimpleProtocol)
	})
	mustExec(t, owner, `GRANT USAGE ON SCHEMA "Day-Book" TO `+pgx.Identifier{stranger}.Sanitize())
	for _, f := range []string{"declare_lost(interval, timestamptz)", "raise_cleaned(interval, timestamptz)", "drop_cleaned(int)"} {
		if queryValue[bool](t, owner, `SELECT has_function_privilege($1::text, '"Day-Book".' || $2::text, 'execute')`, stranger, f) {
			t.Errorf("a role without grants can execute %s", f)
		}
	}
}
