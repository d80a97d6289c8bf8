package store

import "github.com/jackc/pgx/v5"

// An early event names a key that has no active run, and may have overtaken the start event. It is stored as an input of
// run 0, with its log position as the input number. Lookups by key say "run < 1", which keeps the planner from choosing
// the partial index for cleanup.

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
			last[key] = max(last[key], position)
			return nil
		})
		return err
	})
}

const lastEarlySQL = `
SELECT k.key, max(e.input) FROM unnest($2::text[]) k(key)
 CROSS JOIN LATERAL (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.key = k.key AND x.run < 1 OFFSET 0) e
 GROUP BY k.key`

// BufferEarly turns the early events that follow the start event of a new run into its first buffered inputs.
func (c *Changes) BufferEarly(r Row) { c.earlyRuns.add(r.Key, r.Run, r.Began) }

const bufferEarlySQL = `
WITH early AS MATERIALIZED (
  SELECT u.key, u.run, e.* FROM unnest($3::text[], $4::int[], $5::bigint[]) u(key, run, began)
   CROSS JOIN LATERAL (SELECT x.ctid AS at, x.input, x.kind, x.body FROM {schema}.saga_inputs x
                        WHERE x.saga = $1 AND x.key = u.key AND x.run < 1 OFFSET 0) e
   WHERE e.input > u.began),
gone AS (DELETE FROM {schema}.saga_inputs WHERE ctid = ANY (ARRAY(SELECT at FROM early))),
buffered AS (
  INSERT INTO {schema}.saga_inputs (saga, key, run, kind, body, arrived_at)
  SELECT $1, key, run, kind, body, coalesce($2::timestamptz, clock_timestamp()) FROM early ORDER BY input)
UPDATE {schema}.sagas s SET held = s.held + u.n
  FROM (SELECT key, run, count(*) AS n FROM early GROUP BY key, run) u
 CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.sagas x WHERE x.saga = $1 AND x.key = u.key AND x.run = u.run OFFSET 0) r
 WHERE s.ctid = r.at`
