package pgstore_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// insertRelay registers the relay as a consumer with four segments at the given checkpoint.
func insertRelay(t testing.TB, pool *pgxpool.Pool, checkpoint int64) {
	t.Helper()
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('outbox-relay', 2, 'relay')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, floor)
		SELECT 'outbox-relay', 2, i, 16 * i, 16 * i + 15, $1 FROM generate_series(0, 3) i`, checkpoint)
}

// blockKey blocks a partition key from position first on, as a relay does in its checkpoint transaction.
func blockKey(t testing.TB, db pgsql.DB, key string, first int64) {
	t.Helper()
	mustExec(t, db, `INSERT INTO daybook.parked (consumer, version, topic, sequence, partition, state, first_position, last_position)
		VALUES ('outbox-relay', 2, 'all', $1, $2, 'parked', $3, $3)`, key, protocol.PartitionOf(key, 64), first)
}

func unblockKey(t testing.TB, db pgsql.DB, key string) {
	t.Helper()
	mustExec(t, db, `DELETE FROM daybook.parked WHERE sequence = $1`, key)
}

// Clean retains a relay's blocked message, and all later ones, until the key is unblocked. Blocked keys of other
// consumers retain nothing, because their dead letters contain the message.
func TestCleanRetainsMessagesOfBlockedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 5000}))
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	for i := range 300 {
		mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", fmt.Sprint(i)), eventstore.NoStream, manyEvents(100)...))
	}
	subscribeCaughtUpReader(t, pool)
	insertRelay(t, pool, 25_000)
	mustExec(t, pool, `INSERT INTO daybook.parked (consumer, version, topic, sequence, partition, state, first_position, last_position)
		VALUES ('reader', 1, 'all', 'order-3', 0, 'parked', 10, 10)`)
	blockKey(t, pool, "order-90", 9001)
	blockKey(t, pool, "order-120", 12_001)
	first := mustClean(t, store)
	if first.Cleaned.Ordinal() != 9000 || first.Ranges != 1 {
		t.Errorf("got %+v, want 9000 cleaned and 1 table partition emptied", first)
	}
	if all, low := countOutboxRows(t, pool, 9000); low != 0 || all < 210 {
		t.Errorf("got %d rows, %d of them at or below the cleaned position, want at least 210 and 0", all, low)
	}
	// The relay can still read the messages of the blocked key.
	q := protocol.OutboxQuery{Topic: "all", Partition: protocol.PartitionOf("order-90", 64), PartitionKey: "order-90", Limit: 1000}
	if n := len(readOutbox(t, store.Outbox(), q)); n != 100 {
		t.Errorf("got %d messages of the key, want 100", n)
	}
	unblockKey(t, pool, "order-90")
	if again := mustClean(t, store); again.Cleaned.Ordinal() != 12_000 || again.Ranges != 0 {
		t.Errorf("after unblocking one key: got %+v, want 12000 cleaned", again)
	}
	unblockKey(t, pool, "order-120")
	if last := mustClean(t, store); last.Cleaned.Ordinal() != 25_000 || last.Ranges != 3 {
		t.Errorf("after unblocking both keys: got %+v, want 25000 cleaned and 3 table partitions emptied", last)
	}
	if _, low := countOutboxRows(t, pool, 25_000); low != 0 {
		t.Errorf("got %d uncleaned rows, want 0", low)
	}
}

// A relay blocks a key and advances its checkpoint while Clean reads the checkpoints. Clean must see both changes or
// neither.
func TestCleanSeesKeyBlockedWithCheckpoint(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(100)...))
	subscribeCaughtUpReader(t, pool)
	insertRelay(t, pool, 20)
	tx := beginTx(t, pool)
	mustExec(t, tx, `LOCK TABLE daybook.segments IN ACCESS EXCLUSIVE MODE`)
	cleaned := make(chan int64, 1)
	go func() {
		var to int64
		if err := pool.QueryRow(context.Background(), `SELECT daybook.raise_cleaned('1 hour')`).Scan(&to); err != nil {
			t.Error(err)
		}
		cleaned <- to
	}()
	awaitBlocked(t, pool, 1)
	blockKey(t, tx, "order-1", 50)
	mustExec(t, tx, `UPDATE daybook.segments SET floor = 100 WHERE consumer = 'outbox-relay'`)
	mustCommit(t, tx)
	if to := <-cleaned; to >= 50 {
		t.Errorf("cleaned up to %d, want below the blocked message at 50", to)
	}
}

// A relay blocks and unblocks keys at random while two cleaners run. No blocked message may be deleted.
func TestCleanRacesWithBlockingKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 500}))
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	const appends, size = 100, 50
	for range appends {
		mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(size)...))
	}
	subscribeCaughtUpReader(t, pool)
	mustExec(t, pool, `CREATE TABLE copied AS SELECT last_position FROM daybook.outbox`)
	end := queryValue[int64](t, pool, `SELECT max(last_position) FROM copied`)
	insertRelay(t, pool, 0)
	done := make(chan struct{})
	var cleaners sync.WaitGroup
	for range 2 {
		cleaners.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					mustClean(t, store)
				}
			}
		})
	}
	rng := rand.New(rand.NewPCG(11, 4))
	blocked, most := map[string]int64{}, 0
	for checkpoint := int64(20); checkpoint <= end; checkpoint += 20 {
		tx := beginTx(t, pool)
		mustExec(t, tx, `UPDATE daybook.segments SET floor = $1 WHERE consumer = 'outbox-relay'`, checkpoint)
		key := fmt.Sprint("order-", checkpoint)
		if rng.IntN(3) > 0 {
			blockKey(t, tx, key, checkpoint-rng.Int64N(20))
			blocked[key] = queryValue[int64](t, tx, `SELECT first_position FROM daybook.parked WHERE sequence = $1`, key)
		}
		mustCommit(t, tx)
		for key, first := range blocked {
			held := queryValue[bool](t, pool, `SELECT s.outbox_cleaned < $1 AND
				(SELECT count(*) FROM daybook.outbox WHERE last_position >= $1) = (SELECT count(*) FROM copied WHERE last_position >= $1) FROM daybook.store s`, first)
			if !held {
				t.Fatalf("messages of blocked key %s from position %d on were cleaned", key, first)
			}
			if rng.IntN(8) == 0 || len(blocked) > 6 {
				unblockKey(t, pool, key)
				delete(blocked, key)
			}
		}
		most = max(most, len(blocked))
	}
	close(done)
	cleaners.Wait()
	for key := range blocked {
		unblockKey(t, pool, key)
	}
	mustExec(t, pool, `UPDATE daybook.segments SET floor = $1 WHERE consumer = 'outbox-relay'`, end)
	mustClean(t, store)
	if got := queryValue[int64](t, pool, `SELECT outbox_cleaned FROM daybook.store`); got != end || most < 2 {
		t.Errorf("cleaned up to %d, want %d; at most %d keys were blocked at a time, want 2 or more", got, end, most)
	}
}
