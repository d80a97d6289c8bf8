package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// An early event names a key that has no active run, and may have overtaken the start event. It is stored as an input of
// run 0, with its log position as the input number.

// AddEarly stores an early event, unless it is already stored.
func (c *Changes) AddEarly(key string, position int64, in Input) {
	c.early.add(key, position, in.Kind, in.Body)
}

const addEarlySQL = `
INSERT INTO {schema}.saga_inputs (saga, key, run, input, kind, body, arrived_at) OVERRIDING SYSTEM VALUE
SELECT $1, u.key, 0, u.position, u.kind, u.body, coalesce($2::timestamptz, clock_timestamp())
  FROM unnest($3::text[], $4::bigint[], $5::text[], $6::bytea[]) u(key, position, kind, body)
    ON CONFLICT DO NOTHING`

// LastEarly sets last[key] to the position of the latest early event, for each of the keys that has one.
func (s Store) LastEarly(b *pgx.Batch, keys []string, last map[string]int64) {
	b.Queue(s.sql(lastEarlySQL), s.Saga, keys).Query(func(rows pgx.Rows) error {
		var key string
		var position int64
		_, err := pgx.ForEachRow(rows, []any{&key, &position}, func() error {
			last[key] = position
			return nil
		})
		return err
	})
}

// lastEarlySQL says "run < 1" because with "run = 0" the planner could choose the partial index for cleanup, which
// lacks the key.
const lastEarlySQL = `
SELECT k.key, max(e.input) FROM unnest($2::text[]) k(key)
 CROSS JOIN LATERAL (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.key = k.key AND x.run < 1 OFFSET 0) e
 GROUP BY k.key`

// Early returns a page of the key's early events after a position.
func (s Store) Early(ctx context.Context, tx pgx.Tx, key string, after int64) ([]Input, error) {
	return s.inputs(ctx, tx, earlySQL, ID{Key: key}, after)
}

var earlySQL = pagesize.SQL("input, kind, body", inputsSQL+" AND input > $4 ORDER BY input LIMIT 100", "input", "octet_length(body)", pagesize.Bytes)

// ActiveAt reports whether a run of the key started before a position, and processed a later event before it ended.
func (s Store) ActiveAt(ctx context.Context, tx pgx.Tx, key string, position int64) (active bool, err error) {
	err = tx.QueryRow(ctx, s.sql(activeAtSQL), s.Saga, key, position).Scan(&active)
	return active, s.wrap("read the history", err)
}

const activeAtSQL = `
SELECT EXISTS (
  SELECT FROM (SELECT x.run, x.began, x.position FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = $2 OFFSET 0) s
   CROSS JOIN LATERAL (
     SELECT min(h.entry) FILTER (WHERE h.position > $3) AS later, min(h.entry) FILTER (WHERE h.kind IN ('completed', 'compensated')) AS ended
       FROM {schema}.saga_history h WHERE h.saga = $1 AND h.key = $2 AND h.run = s.run) e
   WHERE s.began < $3 AND s.position > $3 AND e.later <= e.ended)`
