package pgstore_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// prepareSegment registers a consumer with one segment. Its fencing token is 1, and partition 3 has its own checkpoint
// at position 5.
func prepareSegment(t testing.TB, pool *pgxpool.Pool, consumer string, checkpoint int64) {
	t.Helper()
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'projection')`, consumer)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, epoch, floor) VALUES ($1, 1, 0, 0, 63, 1, $2)`, consumer, checkpoint)
	mustExec(t, pool, `INSERT INTO daybook.checkpoints (consumer, version, partition, applied) VALUES ($1, 1, 3, 5)`, consumer)
}

const commitBatchSQL = `SELECT daybook.commit_batch('view', 1, 0, $1, $2, $3, $4, $5, $6, $7, $8, false)`

// commit_batch rejects the batch of a replaced worker, even when the COMMIT is already in the same pipeline.
func TestCommitBatch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `CREATE TABLE effects (i int)`)
	none := []any{[]string{}, []int32{}, []int64{}, []int64{}}
	one := func(from, to int64) []any { return []any{[]string{""}, []int32{3}, []int64{from}, []int64{to}} }
	many := func(n int) []any { // Partition 3 advances. The other partitions get new rows.
		topics, partitions, from, to := make([]string, n), make([]int32, n), make([]int64, n), make([]int64, n)
		for i := range n {
			partitions[i], to[i] = int32(i), 11
		}
		from[3], to[3] = 5, 12
		return []any{topics, partitions, from, to}
	}
	for name, c := range map[string]struct {
		epoch, parked, from, to int64
		rows                    []any
		gone                    bool // whether the row of partition 3 is deleted
		more                    int  // number of new rows
		isolation               pgx.TxIsoLevel
		code                    string
	}{
		"valid":                            {epoch: 1, to: 10, rows: none},
		"valid with partition row":         {epoch: 1, to: 10, rows: one(5, 12)},
		"row at checkpoint is deleted":     {epoch: 1, to: 10, rows: one(5, 10), gone: true},
		"unchanged row is deleted":         {epoch: 1, to: 10, rows: one(5, 5), gone: true},
		"new row":                          {epoch: 1, to: 10, rows: []any{[]string{"t", ""}, []int32{3, 3}, []int64{0, 5}, []int64{11, 12}}, more: 1},
		"new row at checkpoint is omitted": {epoch: 1, to: 10, rows: []any{[]string{"", "t"}, []int32{3, 3}, []int64{5, 0}, []int64{12, 10}}},
		"all partitions":                   {epoch: 1, to: 10, rows: many(64), more: 63},
		"new row already exists":           {epoch: 1, to: 10, rows: one(0, 12), code: "DB003"},
		"row to delete is stale":           {epoch: 1, to: 10, rows: one(4, 10), code: "DB003"},
		"row to delete is missing":         {epoch: 1, to: 10, rows: []any{[]string{"t"}, []int32{3}, []int64{5}, []int64{6}}, code: "DB003"},
		"unexpected row exists":            {epoch: 1, to: 10, rows: one(0, 10), code: "DB003"},
		"one of two rows is stale":         {epoch: 1, to: 10, rows: []any{[]string{"", "t"}, []int32{3, 3}, []int64{5, 7}, []int64{12, 13}}, code: "DB003"},
		"duplicate partition":              {epoch: 1, to: 10, rows: []any{[]string{"", ""}, []int32{3, 3}, []int64{5, 5}, []int64{12, 13}}, code: "DB003"},
		"duplicate new partition":          {epoch: 1, to: 10, rows: []any{[]string{"t", "t"}, []int32{3, 3}, []int64{0, 0}, []int64{12, 13}}, code: "DB003"},
		"valid without progress":           {epoch: 1, rows: one(5, 5)},
		"stale epoch":                      {epoch: 0, to: 10, rows: none, code: "DB002"},
		"future epoch":                     {epoch: 2, to: 10, rows: none, code: "DB002"},
		"stale parked revision":            {epoch: 1, parked: 1, to: 10, rows: none, code: "DB002"},
		"stale segment checkpoint":         {epoch: 1, from: 1, to: 10, rows: none, code: "DB003"},
		"segment checkpoint decreases":     {epoch: 1, from: 0, to: -1, rows: none, code: "DB003"},
		"stale partition row":              {epoch: 1, to: 10, rows: one(4, 12), code: "DB003"},
		"partition row decreases":          {epoch: 1, to: 10, rows: one(5, 4), code: "DB003"},
		"missing partition row":            {epoch: 1, to: 10, rows: []any{[]string{"t"}, []int32{3}, []int64{5}, []int64{12}}, code: "DB003"},
		"arrays of different length":       {epoch: 1, to: 10, rows: []any{[]string{""}, []int32{3, 4}, []int64{5}, []int64{6}}, code: "DB001"},
		"repeatable read":                  {epoch: 1, to: 10, rows: none, isolation: pgx.RepeatableRead, code: "DB001"},
		"serializable with stale epoch":    {epoch: 0, to: 10, rows: none, isolation: pgx.Serializable, code: "DB001"},
	} {
		t.Run(name, func(t *testing.T) {
			mustExec(t, pool, `TRUNCATE effects, daybook.checkpoints, daybook.segments, daybook.consumers CASCADE`)
			prepareSegment(t, pool, "view", 0)
			conn, err := pool.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Release()
			tx, err := conn.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: c.isolation})
			if err != nil {
				t.Fatal(err)
			}
			// Send the effects, the fencing check and the COMMIT in one round trip.
			b := &pgx.Batch{}
			var commit string
			b.Queue(`INSERT INTO effects VALUES (1)`)
			b.Queue(commitBatchSQL, append([]any{c.epoch, c.parked, c.from, c.to}, c.rows...)...)
			b.Queue(`COMMIT`).Exec(func(tag pgconn.CommandTag) error { commit = tag.String(); return nil })
			err = tx.SendBatch(t.Context(), b).Close()
			effects := queryValue[int](t, pool, `SELECT count(*) FROM effects`)
			checkpoint := queryValue[int64](t, pool, `SELECT floor FROM daybook.segments`)
			applied := queryValue[int64](t, pool, `SELECT coalesce((SELECT applied FROM daybook.checkpoints WHERE topic = '' AND partition = 3), 0)`)
			others := queryValue[int](t, pool, `SELECT count(*) FROM daybook.checkpoints WHERE NOT (topic = '' AND partition = 3) AND applied = 11`)
			rows := queryValue[int](t, pool, `SELECT count(*) FROM daybook.checkpoints`)
			if wantRows := c.more + 1; c.gone && rows != 0 || !c.gone && rows != wantRows || others != c.more {
				t.Errorf("unexpected checkpoint rows: got %d, %d of them new", rows, others)
			}
			if c.code == "" {
				want := int64(5)
				for i, topic := range c.rows[0].([]string) {
					if c.rows[1].([]int32)[i] == 3 && topic == "" {
						want = c.rows[3].([]int64)[i]
					}
				}
				if c.gone {
					want = 0
				}
				if err != nil || commit != "COMMIT" || effects != 1 || checkpoint != c.to || applied != want {
					t.Errorf("got error %v, tag %s, %d effects, segment checkpoint %d, partition checkpoint %d, want the batch committed", err, commit, effects, checkpoint, applied)
				}
				return
			}
			var pgErr *pgconn.PgError
			if !errors.As(err, &pgErr) || pgErr.Code != c.code || !strings.HasPrefix(pgErr.Message, "daybook: ") {
				t.Errorf("got %v, want %s", err, c.code)
			}
			if effects != 0 || checkpoint != 0 || applied != 5 {
				t.Errorf("got %d effects, segment checkpoint %d, partition checkpoint %d, want 0, 0 and 5", effects, checkpoint, applied)
			}
			// The transaction is aborted, so a separate COMMIT rolls it back.
			if err := conn.QueryRow(t.Context(), `SELECT 1`).Scan(new(int)); err == nil {
				t.Error("the aborted transaction accepted a statement")
			}
			if tag, err := conn.Exec(t.Context(), `COMMIT`); err != nil || tag.String() != "ROLLBACK" {
				t.Errorf("COMMIT: got %s, %v, want ROLLBACK", tag, err)
			}
		})
	}
}

// SQL and Go must compute the same partition for a key, or a reader would search the wrong partition.
func TestPartitionOfInSQLAndGo(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(1))
	in := func(key string, n int) int {
		return queryValue[int](t, pool, `SELECT daybook.partition_of($1, $2)`, key, n)
	}
	for key, want := range map[string]int{"": 37, "a": 12, "foobar": 40} { // FNV-1a: cbf29ce484222325, af63dc4c8601ec8c, 85944171f73967e8
		if got, also := in(key, 64), protocol.PartitionOf(key, 64); got != want || also != want {
			t.Errorf("partition of %q is %d in SQL and %d in Go, want %d", key, got, also, want)
		}
	}
	rapid.Check(t, func(rt *rapid.T) {
		key := strings.ReplaceAll(rapid.String().Draw(rt, "key"), "\x00", "")
		n := rapid.IntRange(1, 4096).Draw(rt, "n")
		if got, want := in(key, n), protocol.PartitionOf(key, n); got != want {
			rt.Fatalf("partition of %q of %d is %d in SQL and %d in Go", key, n, got, want)
		}
	})
	for _, key := range []string{strings.Repeat("é", 256), "account-ü", fmt.Sprint(1<<62 - 1)} {
		if got, want := in(key, 4096), protocol.PartitionOf(key, 4096); got != want {
			t.Errorf("partition of %q is %d in SQL and %d in Go", key, got, want)
		}
	}
}

// A restore resets the fencing tokens of consumers to values that a disconnected process may still hold. Every new
// epoch therefore assigns different tokens, even when the same backup is restored twice.
func TestNewEpochChangesFencingTokens(t *testing.T) {
	t.Parallel()
	_, pool := freshStore(t, pgstore.Config{})
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('frozen', 1, 'projection')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, epoch, floor) VALUES ('frozen', 1, 0, 0, 63, 5, 10)`)
	commit := func() error {
		_, err := pool.Exec(t.Context(), `SELECT daybook.commit_batch('frozen', 1, 0, 5, 0, 10, 10, '{}', '{}', '{}', '{}', false)`)
		return err
	}
	seen := map[int64]bool{5: true}
	for _, action := range []pgstore.EpochAction{pgstore.EpochKeep, pgstore.EpochNew, pgstore.EpochNew} {
		mustExec(t, pool, `UPDATE daybook.segments SET epoch = 5 WHERE consumer = 'frozen'`) // the value in the backup
		if _, err := pgstore.SetEpoch(t.Context(), pool, "", action); err != nil {
			t.Fatal(err)
		}
		epoch := livetest.QueryValue[int64](t, pool, `SELECT epoch FROM daybook.segments WHERE consumer = 'frozen'`)
		err := commit()
		var pg *pgconn.PgError
		switch {
		case action == pgstore.EpochKeep && (err != nil || epoch != 5):
			t.Errorf("EpochKeep: got fencing token %d and commit error %v, want 5 and nil", epoch, err)
		case action == pgstore.EpochNew && (seen[epoch] || !errors.As(err, &pg) || pg.Code != "DB002"):
			t.Errorf("EpochNew: got fencing token %d and commit error %v, want an unused token and SQLSTATE DB002", epoch, err)
		}
		seen[epoch] = true
	}
}
