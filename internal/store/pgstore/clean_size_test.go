package pgstore_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// insertOutboxRows inserts n single-event outbox rows spread over 1,000 keys, and returns the last position. It inserts
// no events, because Clean does not read them.
func insertOutboxRows(t testing.TB, pool *pgxpool.Pool, n int) (last int64) {
	t.Helper()
	mustExec(t, pool, `SELECT daybook.ensure_ranges((3 + $1::int / range_size)::int) FROM daybook.store`, n)
	mustExec(t, pool, `
		INSERT INTO daybook.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id)
		SELECT p, p, i, i, k.partition, 'all', k.key, k.key
		  FROM (SELECT nextval('daybook.log_position') AS p, i FROM generate_series(1, $1::int) i) x
		  JOIN (SELECT k, 'order-' || k AS key, daybook.partition_of('order-' || k, 64) AS partition FROM generate_series(0, 999) k) k ON k.k = x.i % 1000 ORDER BY p`, n)
	return queryValue[int64](t, pool, `SELECT last_value FROM daybook.log_position`)
}

// outboxSize returns the size of the outbox's tables and indexes, and the number of emptied table partitions.
func outboxSize(t testing.TB, pool *pgxpool.Pool) (bytes, emptied int64) {
	t.Helper()
	return queryValue[int64](t, pool, `SELECT sum(pg_total_relation_size(i.inhrelid))::bigint FROM pg_inherits i WHERE i.inhparent = 'daybook.outbox'::regclass`),
		queryValue[int64](t, pool, `SELECT count(*) FROM daybook.ranges WHERE outbox_emptied`)
}

// With regular cleaning, the outbox is about as large after ten million messages as after one million. The test covers
// one table partition that never fills, and many that are emptied in turn. While a relay has a blocked key, the outbox
// retains all later messages. Unblocking the key frees them.
func TestCleanBoundsOutboxSize(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	step, rounds := testscale.N(10_000), 40 // 40,000 messages at the default scale
	if testscale.Factor() >= 1 {
		step, rounds = 100_000, 100
	}
	total := step * rounds
	for name, size := range map[string]int64{"one table partition": 10 * int64(total), "many table partitions": int64(2 * step)} {
		t.Run(name, func(t *testing.T) {
			pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: size}))
			store := openStore(t, pool, pgstore.Config{})
			insertRelay(t, pool, 0)
			subscribe(t, pool, "view", "all", 0)
			var last int64
			// round inserts one step of messages and cleans. The relay is caught up, and the subscriber is one step
			// behind.
			round := func() {
				before := last
				last = insertOutboxRows(t, pool, step)
				setCheckpoint(t, pool, "outbox-relay", last)
				setCheckpoint(t, pool, "view", before)
				mustClean(t, store)
				mustExec(t, pool, `VACUUM daybook.outbox`) // Stands in for autovacuum.
			}
			for range 10 {
				round()
			}
			tenth, _ := outboxSize(t, pool)
			for range rounds - 15 {
				round()
			}
			through, _ := outboxSize(t, pool)
			blockKey(t, pool, "order-7", last+1)
			from := last
			for range 5 {
				round()
			}
			held, _ := outboxSize(t, pool)
			if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE first_position > $1`, from); n != 5*step {
				t.Errorf("got %d messages retained from the blocked one on, want %d", n, 5*step)
			}
			q := protocol.OutboxQuery{Topic: "all", Partition: protocol.PartitionOf("order-7", 64), After: eventstore.PositionAt(from), PartitionKey: "order-7", Limit: 10}
			if _, err := store.Outbox().ReadPage(t.Context(), q); err != nil {
				t.Error(err)
			}
			unblockKey(t, pool, "order-7")
			setCheckpoint(t, pool, "view", last)
			mustClean(t, store)
			mustExec(t, pool, `VACUUM daybook.outbox`)
			round() // A full table partition is emptied only once all checkpoints have passed the block of its last row.
			round()
			after, emptied := outboxSize(t, pool)
			t.Logf("%s: %d bytes after %d messages, %d after all but %d of %d, %d while %d were retained, %d after unblocking, with %d table partitions emptied",
				name, tenth, 10*step, through, 5*step, total, held, 5*step, after, emptied)
			// A truncated table partition keeps the first pages of its indexes. After a DELETE, a partition keeps all
			// its pages and reuses them. Half-filled index pages weigh more in a small outbox, so the limit is looser
			// at a small scale.
			limit := tenth*2 + emptied*25_000
			if testscale.Factor() >= 1 {
				limit = tenth*3/2 + emptied*25_000
			}
			if through > limit || size < int64(total) && after > limit || after > max(limit, held*11/10) {
				t.Errorf("got %d bytes before blocking and %d after unblocking, want about the %d bytes after %d messages", through, after, tenth, 10*step)
			}
			if rows := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox`); rows > 2*step+1 {
				t.Errorf("got %d remaining rows, want at most two steps", rows)
			}
		})
	}
}
