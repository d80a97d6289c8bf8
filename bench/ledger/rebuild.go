package ledger

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

// streamEvents is the length of each stream of a history.
const streamEvents = 20

// history is a log in which the accounts take turns. Account n alternately receives n + 1 cents and pays one.
type history struct {
	pool   *pgxpool.Pool
	events int
}

// rebuilt is the measurement of one rebuild.
type rebuilt struct {
	Rate float64 // events per second
}

// historySQL writes $1 streams of $2 events with the content type $3, in $4 hash partitions. Each event has the IDs that
// a command gives it. $5 has the payload of a withdrawal, and $6 that of each account's deposits.
const historySQL = `
WITH heads AS (
  INSERT INTO daybook.streams (stream_id, version, partition)
  SELECT 'account-' || n, $2::int, daybook.partition_of('account-' || n, $4) FROM generate_series(1, $1::int) n
  RETURNING stream_id, partition, split_part(stream_id, '-', 2)::int AS n)
INSERT INTO daybook.events (position, version, id, partition, stream_id, type, content_type, correlation_id, causation_id, data)
SELECT position, v, id, partition, stream_id, CASE v % 2 WHEN 1 THEN 'account.deposited' ELSE 'account.withdrawn' END, $3, id, id,
       CASE v % 2 WHEN 1 THEN deposit ELSE $5::bytea END
  FROM generate_series(1, $2::int) v, heads JOIN unnest($6::bytea[]) WITH ORDINALITY d (deposit, n) USING (n),
       LATERAL (SELECT (v - 1) * $1::int + n AS position) p,
       LATERAL (SELECT lpad(to_hex(position), 32, '0')::uuid AS id) i
 ORDER BY position`

func (h history) fill(ctx context.Context) error {
	withdrawal, err := events.Encode(withdrawn{1})
	if err != nil {
		return err
	}
	var deposits [][]byte
	for n := 1; n <= h.events/streamEvents; n++ {
		deposit, err := events.Encode(deposited{int64(n + 1)})
		if err != nil {
			return err
		}
		deposits = append(deposits, deposit.Data)
	}
	if err := postgres.Migrate(ctx, h.pool, postgres.MigrateConfig{Logger: slog.New(slog.DiscardHandler)}); err != nil {
		return err
	}
	if _, err := h.pool.Exec(ctx, "SELECT setval('daybook.log_position', $1)", h.events); err != nil {
		return err
	}
	_, err = h.pool.Exec(ctx, historySQL, len(deposits), streamEvents, withdrawal.ContentType, eventstore.DefaultPartitions, withdrawal.Data, deposits)
	if err != nil {
		return err
	}
	_, err = h.pool.Exec(ctx, "VACUUM ANALYZE daybook.events, daybook.streams")
	return err
}

// rebuild times the installation, the replay and the switch of a new version of the view.
func (h history) rebuild(ctx context.Context, version int) (r rebuilt, _ error) {
	view := balances
	view.Version = version
	took, err := h.timeBuild(ctx, view)
	if err != nil {
		return r, err
	}
	r.Rate = float64(h.events) / took.Seconds()
	return r, h.verify(ctx, fmt.Sprint("readmodels.balances_v", version))
}

// rebuildByHand reads three columns into a map, and copies that into a table. It has no checkpoint, and holds all rows
// in memory. It returns events per second.
func (h history) rebuildByHand(ctx context.Context) (float64, error) {
	start := time.Now()
	sums := map[string]int64{}
	var stream, typ string
	var data []byte
	rows, _ := h.pool.Query(ctx, "SELECT stream_id, type, data FROM daybook.events ORDER BY position")
	_, err := pgx.ForEachRow(rows, []any{&stream, &typ, &data}, func() error {
		var payload struct{ Cents int64 }
		if err := msgpack.Unmarshal(data, &payload); err != nil {
			return err
		}
		if typ == "account.withdrawn" {
			payload.Cents = -payload.Cents
		}
		sums[strings.TrimPrefix(stream, "account-")] += payload.Cents
		return nil
	})
	if err != nil {
		return 0, err
	}
	var table [][]any
	for key, sum := range sums {
		table = append(table, []any{key, sum})
	}
	if _, err := h.pool.Exec(ctx, `DROP TABLE IF EXISTS sums; CREATE TABLE sums (key text COLLATE "C" PRIMARY KEY, value bigint NOT NULL)`); err != nil {
		return 0, err
	}
	if _, err := h.pool.CopyFrom(ctx, pgx.Identifier{"sums"}, []string{"key", "value"}, pgx.CopyFromRows(table)); err != nil {
		return 0, err
	}
	rate := float64(h.events) / time.Since(start).Seconds()
	return rate, h.verify(ctx, "sums")
}

// verify checks every balance in table.
func (h history) verify(ctx context.Context, table string) error {
	var all, right int
	sql := "SELECT count(*), count(*) FILTER (WHERE value::bigint = key::bigint * $1) FROM " + table
	if err := h.pool.QueryRow(ctx, sql, streamEvents/2).Scan(&all, &right); err != nil {
		return err
	}
	if want := h.events / streamEvents; all != want || right != want {
		return fmt.Errorf("%s has %d rows, of which %d are right, want %d", table, all, right, want)
	}
	return nil
}
