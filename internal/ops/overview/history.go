package overview

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// appendSample is the number of events that are counted in each interval.
const appendSample = 200

// Appends returns the number of events recorded in each of n intervals that begin at start.
//
// Positions are also used by commands and by rolled-back appends. A busy interval is therefore estimated from its range of
// positions and the density of its first events. An import with old timestamps can hide the intervals before it.
func (r Reading) Appends(ctx context.Context, pool *pgxpool.Pool, start time.Time, step time.Duration, n int) (counts []Backlog, err error) {
	err = bulk.Tx{ReadOnly: true}.Run(ctx, pool, func(tx pgx.Tx) (err error) {
		rows, _ := tx.Query(ctx, pgsql.Expand(appendsSQL, r.Schema), start, step, n, r.Log.Head, appendSample)
		counts, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Backlog, err error) {
			var first, sampled, last int64
			err = row.Scan(&b.Count, &first, &sampled, &last)
			if b.Estimated = b.Count == appendSample && sampled < last; b.Estimated {
				b.Count += (appendSample - 1) * r.Log.distance(sampled, last) / max(r.Log.distance(first, sampled), 1)
			}
			return b, err
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the append rate of schema %q: %w", r.Schema, err)
	}
	return counts, nil
}

// appendsSQL finds the last position before each boundary by binary search, because events have no index on time.
// Boundaries a to b share a probe until it separates them, so idle intervals cost nothing.
const appendsSQL = `
WITH RECURSIVE probe(a, b, low, high) AS (
  SELECT 0, $3::int, 0::bigint, $4::bigint
  UNION ALL
  SELECT half.* FROM probe p
   CROSS JOIN LATERAL (SELECT p.low + (p.high - p.low + 1) / 2 AS middle) m
   CROSS JOIN LATERAL (SELECT greatest(-1, least($3::int, floor(extract(epoch FROM
           (SELECT e.recorded_at FROM {schema}.events e WHERE e.position >= m.middle ORDER BY e.position LIMIT 1) - $1::timestamptz)
           / extract(epoch FROM $2::interval))))::int AS n OFFSET 0) found
   CROSS JOIN LATERAL (VALUES (p.a, least(p.b, found.n), p.low, m.middle - 1), (greatest(p.a, found.n + 1), p.b, m.middle, p.high)) half(a, b, low, high)
   WHERE p.low < p.high AND half.a <= half.b),
intervals AS (SELECT n, low, lead(low) OVER (ORDER BY n) AS high FROM probe, generate_series(a, b) n WHERE low = high)
SELECT count(s.position), coalesce(min(s.position), 0), coalesce(max(s.position), 0), i.high
  FROM intervals i LEFT JOIN LATERAL (
       SELECT e.position FROM {schema}.events e WHERE i.low < i.high AND e.position > i.low ORDER BY e.position LIMIT $5::int) s ON s.position <= i.high
 WHERE i.n < $3::int GROUP BY i.n, i.high ORDER BY i.n`
