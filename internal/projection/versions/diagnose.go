package versions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Diagnose returns failure with its cause if one of b's own tables explains it, because that table is missing or
// locked. Otherwise, or if it cannot tell, it returns nil.
func (b Build) Diagnose(ctx context.Context, db pgsql.DB, failure error) error {
	missing := pgsql.IsMissing(failure)
	// A statement is prepared before its transaction sets lock_timeout, so a lock can also cause the batch's timeout.
	waited := pgsql.Is(failure, pgsql.LockNotAvailable) || errors.Is(failure, context.DeadlineExceeded)
	if !b.hasStorage() || !missing && !waited {
		return nil
	}
	schema, tables := b.Storage(), b.Tables
	if b.IsView() {
		schema, tables = b.Home, []string{b.Storage()}
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var table string
	var pid int
	if err := db.QueryRow(ctx, diagnoseSQL, schema, tables, missing).Scan(&table, &pid); err != nil {
		return nil
	}
	object := "table " + schema + "." + table
	switch {
	case missing:
		return report.Mark(fmt.Errorf("projection: %s waits for its %s: %w. %s", b.Ref, object, failure, report.RestoreTable), report.TableMissing, object)
	case pid != 0: // a prepared transaction has none
		object += fmt.Sprintf(" (process %d)", pid)
	}
	return report.Mark(fmt.Errorf("projection: %s waits for a lock on its %s: %w", b.Ref, object, failure), report.TableLocked, object)
}

// diagnoseSQL finds a missing table if $3 is true, and otherwise a lock that blocks writes, even by being requested.
const diagnoseSQL = `
SELECT name, coalesce(l.pid, 0)
  FROM unnest($2::text[]) name CROSS JOIN to_regclass(format('%I.%I', $1::text, name)) found
  LEFT JOIN pg_locks l ON l.relation = found AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
   AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
 WHERE CASE WHEN $3::bool THEN found IS NULL ELSE l.mode IS NOT NULL END
 ORDER BY l.granted DESC, name, l.pid LIMIT 1`
