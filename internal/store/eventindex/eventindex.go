// Package eventindex builds the optional indexes of the log while it is in use, and decides which reads try them.
package eventindex

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

type index struct{ table, suffix, definition string }

// Set is a group of indexes that are built together.
type Set []index

// Filters are the indexes for reads that filter by event type or stream category.
var Filters = Set{
	// A filter by type also selects events whose type was renamed or split from it, so it needs the first two indexes.
	{"events", "_replacing", `(position) WHERE ` + upcast.HasReplacesSQL("headers")},
	{"events", "_by_type", `(type, position)`},
	{"events", "_by_category", `(split_part(stream_id, '-', 1), position)`},
}

// Correlations are the indexes that find the events and messages of a trace. Their WHERE clause keeps other queries
// from using them, and omits outbox rows that only refer to events.
var Correlations = Set{
	{"outbox", "_by_correlation", `(` + eventlog.TraceHash + `, first_position) WHERE ` + eventlog.TraceID + ` IS NOT NULL`},
	{"events", "_by_correlation", `(` + eventlog.TraceHash + `, position) WHERE ` + eventlog.TraceID + ` IS NOT NULL`},
}

// Erasures are the indexes that find a tenant's messages and operations. A migration creates them unless the tables
// are large.
var Erasures = Set{
	{"outbox", "_by_tenant", `(tenant) WHERE data IS NOT NULL`},
	{"operations", "_by_tenant", `(scope) WHERE scope >= '0'`},
}

// Build creates the indexes that are missing. It changes session settings and takes a session lock, so the caller must
// close conn afterwards.
func Build(ctx context.Context, conn *pgx.Conn, schema string, indexes Set) error {
	if err := pgsql.DedicateToMaintenance(ctx, conn); err != nil {
		return err
	}
	// Poll for the lock instead of blocking. A blocked statement holds a snapshot, and the CREATE INDEX CONCURRENTLY of
	// the lock's holder would wait for that snapshot.
	err := retry(ctx, func() (locked bool, err error) {
		err = conn.QueryRow(ctx, `SELECT pg_try_advisory_lock($1)`, pgsql.LockKey("daybook index events "+schema)).Scan(&locked)
		return locked, err
	})
	if err != nil {
		return err
	}
	for _, x := range indexes {
		if err := x.build(ctx, conn, schema, x == indexes[len(indexes)-1]); err != nil {
			return fmt.Errorf("%s%s: %w", x.table, x.suffix, err)
		}
	}
	return nil
}

// build creates the index on each table partition. It declares the index on the parent table first, so that partitions
// that are added meanwhile get the index too.
func (x index) build(ctx context.Context, conn *pgx.Conn, schema string, analyze bool) error {
	root, parent := pgsql.Quote(schema, x.table), pgsql.Quote(schema, x.table+x.suffix)
	var declared, valid, partitioned bool
	err := conn.QueryRow(ctx, `
SELECT i.indexrelid IS NOT NULL, i.indisvalid IS TRUE, c.relkind = 'p'
  FROM pg_class c LEFT JOIN pg_index i ON i.indexrelid = to_regclass($1) WHERE c.oid = $2::text::regclass`, parent, root).Scan(&declared, &valid, &partitioned)
	if err == nil && !partitioned {
		if valid {
			return nil
		}
		return x.buildOn(ctx, conn, schema, x.table)
	}
	if err == nil && !declared {
		err = execBlocking(ctx, conn, `CREATE INDEX `+x.table+x.suffix+` ON ONLY `+root+` `+x.definition)
	}
	if err != nil {
		return err
	}
	rows, _ := conn.Query(ctx, unindexedSQL, root, parent) // CollectRows returns the error
	partitions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct {
		Name    string
		HasRows bool
	}])
	if err != nil {
		return err
	}
	for _, p := range partitions {
		if err := x.buildOn(ctx, conn, schema, p.Name); err != nil {
			return err
		}
		if p.HasRows && analyze {
			if _, err := conn.Exec(ctx, `ANALYZE `+pgsql.Quote(schema, p.Name)); err != nil {
				return err
			}
		}
		if err := execBlocking(ctx, conn, `ALTER INDEX `+parent+` ATTACH PARTITION `+pgsql.Quote(schema, p.Name+x.suffix)); err != nil {
			return err
		}
	}
	return nil
}

// buildOn creates the index on a table that has no partitions. It first drops what an interrupted build has left.
func (x index) buildOn(ctx context.Context, conn *pgx.Conn, schema, table string) error {
	if _, err := conn.Exec(ctx, `DROP INDEX CONCURRENTLY IF EXISTS `+pgsql.Quote(schema, table+x.suffix)); err != nil {
		return err
	}
	_, err := conn.Exec(ctx, `CREATE INDEX CONCURRENTLY `+pgsql.Quote(table+x.suffix)+` ON `+pgsql.Quote(schema, table)+` `+x.definition)
	return err
}

// execBlocking runs a quick statement that needs a lock that blocks appends. Appends also queue while the statement
// waits for the lock, so it uses a short lock timeout and retries.
func execBlocking(ctx context.Context, conn *pgx.Conn, sql string) error {
	return retry(ctx, func() (bool, error) {
		_, err := conn.Exec(ctx, pgsql.ShortLockWaitSQL+"; "+sql) // one implicit transaction
		if pgsql.IsContention(err) {
			return false, nil
		}
		return true, err
	})
}

func retry(ctx context.Context, try func() (done bool, err error)) error {
	for attempt := 1; ; attempt++ {
		if done, err := try(); done || err != nil {
			return err
		}
		if !backoff.Sleep(ctx, backoff.Nth(attempt)) {
			return fmt.Errorf("wait for an open transaction or another build: %w", ctx.Err())
		}
	}
}

// unindexedSQL lists the partitions of table $1 that have no partition of index $2.
const unindexedSQL = `
SELECT c.relname::text, pg_relation_size(c.oid) > 0
  FROM pg_inherits p JOIN pg_class c ON c.oid = p.inhrelid
 WHERE p.inhparent = $1::text::regclass
   AND NOT EXISTS (SELECT FROM pg_inherits a JOIN pg_index i ON i.indexrelid = a.inhrelid
                    WHERE a.inhparent = $2::text::regclass AND i.indrelid = c.oid)
 ORDER BY c.oid`
