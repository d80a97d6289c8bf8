package importer

import "github.com/daybook-go/daybook/internal/pg/pgsql"

// Statements holds the SQL of an import for one schema.
type Statements struct{ applySettings, restoreSettings, lock, heads, storedIDs, register, draw, advance string }

// NewStatements takes the statements that an import shares with an append: those that apply and undo the store's
// settings, and the one that locks streams.
func NewStatements(schema, applySettings, restoreSettings, lock string) Statements {
	x := func(sql string) string { return pgsql.Expand(sql, schema) }
	return Statements{x(applySettings), x(restoreSettings), x(lock), x(headsSQL), x(storedIDsSQL), x(registerSQL), x(drawSQL), x(advanceSQL)}
}

const (
	// headsSQL omits streams that are new and open.
	headsSQL = `
SELECT u.ord, s.version, s.closed, s.partition, s.partition_key, s.floor_position
  FROM unnest($1::text[]) WITH ORDINALITY AS u(stream_id, ord),
       LATERAL (SELECT * FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s
 WHERE s.version > 0 OR s.closed`

	storedIDsSQL = `
SELECT u.ord, e.version, e.id
  FROM unnest($1::text[], $2::bigint[], $3::bigint[], $4::bigint[]) WITH ORDINALITY AS u(stream_id, lo, hi, floor, ord),
       LATERAL (SELECT x.version, x.id FROM {schema}.events x
                 WHERE x.stream_id = u.stream_id AND x.version BETWEEN u.lo AND u.hi AND x.position > u.floor
                 ORDER BY x.version LIMIT u.hi - u.lo + 1) e`

	// registerSQL fires the statement trigger that keeps readers below the positions drawn afterwards.
	registerSQL = `INSERT INTO {schema}.events (position) SELECT 0 WHERE false`

	drawSQL = `
SELECT array_agg(nextval('{schema}.log_position')), coalesce($2::timestamptz, clock_timestamp()) FROM generate_series(1, $1::int)`

	// advanceSQL updates locked rows. ON CONFLICT finds them by the primary key under every plan.
	advanceSQL = `
INSERT INTO {schema}.streams (stream_id, version, partition, partition_key, floor_position)
SELECT u.s, u.v, u.p, u.k, u.f FROM unnest($1::text[], $2::bigint[], $3::int[], $4::text[], $5::bigint[]) AS u(s, v, p, k, f)
    ON CONFLICT (stream_id) DO UPDATE SET version = excluded.version, partition = excluded.partition,
       partition_key = excluded.partition_key, floor_position = excluded.floor_position`
)
