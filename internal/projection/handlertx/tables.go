package handlertx

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Table names one of the user's tables.
type Table struct{ Schema, Name string }

// String returns the quoted name.
func (t Table) String() string { return pgsql.Quote(t.Schema, t.Name) }

// userTablesSQL excludes temporary tables, partitions and the tables of PostgreSQL.
const userTablesSQL = `pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p', 'f') AND c.relpersistence <> 't' AND NOT c.relispartition
   AND n.nspname NOT IN ('pg_catalog', 'information_schema')`

// lockedSQL selects the tables that this transaction has locked. A partition counts as its parent.
const lockedSQL = `SELECT coalesce(pg_partition_root(relation)::oid, relation) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation'`

// Written returns the tables that tx has written to, directly or through views, functions and triggers. If mayAppend is
// set, it omits the tables that appends write: the store's schema and inline views.
func Written(ctx context.Context, tx pgx.Tx, store string, mayAppend bool) ([]Table, error) {
	rows, _ := tx.Query(ctx, pgsql.Expand(writtenSQL, store), store, mayAppend)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Table])
}

var writtenSQL = `
SELECT n.nspname, c.relname FROM ` + userTablesSQL + ` AND c.oid = ANY (ARRAY(` + lockedSQL + ` AND mode = 'RowExclusiveLock'))
   AND NOT ($2 AND (n.nspname = $1 OR EXISTS (SELECT FROM (` + registry.RegisteredSQL(registry.Inline) + `) k WHERE k.consumer || '_v' || k.version = c.relname)))`

// tableState is a table with this connection's counters of changed rows.
type tableState struct {
	Table
	OID                        uint32
	Locked                     bool
	Inserted, Updated, Deleted int64
	Files                      int64 // changed by TRUNCATE
}

func readTables(ctx context.Context, tx pgx.Tx, sql string) (map[uint32]tableState, error) {
	rows, _ := tx.Query(ctx, sql)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[tableState])
	byOID := make(map[uint32]tableState, len(all))
	for _, t := range all {
		byOID[t.OID] = t
	}
	return byOID, err
}

const tablesSQL = `
SELECT n.nspname, c.relname, c.oid, c.oid = ANY (ARRAY(` + lockedSQL + ` AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock'))),
       s.inserted, s.updated, s.deleted, s.files
  FROM (SELECT coalesce(pg_partition_root(oid)::oid, oid), sum(pg_stat_get_xact_tuples_inserted(oid)), sum(pg_stat_get_xact_tuples_updated(oid)),
               sum(pg_stat_get_xact_tuples_deleted(oid)), sum(relfilenode::bigint)
          FROM pg_class WHERE relkind IN ('r', 'p', 'f') GROUP BY 1) AS s(root, inserted, updated, deleted, files),
       ` + userTablesSQL + ` AND c.oid = s.root`

// Observe runs setup and returns the tables that it created or cleared, never nil. A replay into those tables counts no
// event twice. overwrites reports that setup cleared, renamed or dropped a table, which another version may still use.
func Observe(ctx context.Context, tx pgx.Tx, setup Setup) (fresh []string, overwrites bool, err error) {
	var sources diagnostic.Sources
	if err := sources.Probe(ctx, tx); err != nil {
		return nil, false, err
	}
	sql := sources.Adapt(tablesSQL)
	counted := sql == tablesSQL
	before, err := readTables(ctx, tx, sql)
	if err != nil {
		return nil, false, err
	}
	if err := setup(ctx, tx); err != nil {
		return nil, false, err
	}
	after, err := readTables(ctx, tx, sql)
	if err != nil {
		return nil, false, err
	}
	for oid, old := range before { // other sessions may drop tables meanwhile
		if after[oid].Table != old.Table && !overwrites {
			if err := tx.QueryRow(ctx, "SELECT $1::oid IN ("+lockedSQL+")", oid).Scan(&overwrites); err != nil {
				return nil, false, err
			}
		}
	}
	fresh = []string{}
	for oid, now := range after {
		old, existed := before[oid]
		if !now.Locked || now == old {
			continue
		}
		if existed {
			if cleared, err := now.clearedSince(ctx, tx, old); err != nil {
				return nil, false, err
			} else if !cleared && !counted {
				return nil, false, fmt.Errorf("the server refuses the functions pg_stat_get_xact_tuples_*, so its changes to %s cannot be checked: "+
					"leave that table empty, or declare Tables", now)
			} else if !cleared {
				continue
			}
			overwrites = true
		}
		fresh = append(fresh, now.String())
	}
	return fresh, overwrites, nil
}

// clearedSince reports whether all rows are new, or all were updated and hold only zeros besides their keys.
func (t tableState) clearedSince(ctx context.Context, tx pgx.Tx, old tableState) (cleared bool, err error) {
	inserted, updated := max(t.Inserted-old.Inserted, 0), max(t.Updated-old.Updated, 0)
	var rows int64
	if err := tx.QueryRow(ctx, "SELECT count(*) FROM (SELECT FROM "+t.String()+" LIMIT $1) t", inserted+updated+1).Scan(&rows); err != nil {
		return false, err
	}
	switch {
	case rows <= inserted:
		return true, nil
	case rows <= inserted+updated:
		err = tx.QueryRow(ctx, fmt.Sprintf(zeroedSQL, t), t.OID).Scan(&cleared)
	case t.Deleted-old.Deleted > inserted: // a commit would damage the active version, and the replay would be refused anyway
		err = fmt.Errorf("it deletes only some rows of %s, so replay could count the others twice: clear the whole table, or declare Tables", t)
	}
	return cleared, err
}

const zeroedSQL = `
SELECT NOT EXISTS (SELECT FROM %s t, jsonb_each(to_jsonb(t.*) - ARRAY(
    SELECT a.attname::text FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)
     WHERE i.indrelid = $1 AND i.indisunique)) f
   WHERE f.value NOT IN ('0', 'null', 'false', '""', '[]', '{}'))`
