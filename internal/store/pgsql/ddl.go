package pgsql

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// ShortLockWaitSQL limits how long traffic queues behind a DDL statement of the transaction that waits for its lock.
// Run such a transaction with [RetryContention].
const ShortLockWaitSQL = `SELECT set_config('lock_timeout', '200ms', true)`

// DisplaceVacuum takes a lock on a quoted table that blocks no traffic, but makes autovacuum give way. Autovacuum does so
// only for a request that waits for deadlock_timeout, which [ShortLockWaitSQL] does not allow.
func DisplaceVacuum(ctx context.Context, tx pgx.Tx, table string) error {
	_, err := tx.Exec(ctx, `
SELECT set_config('daybook.ddl_lock_timeout', current_setting('lock_timeout'), true);
SELECT set_config('lock_timeout', (1000 * extract(epoch FROM current_setting('deadlock_timeout')::interval) + 1000)::int::text, true);
LOCK TABLE `+table+` IN SHARE UPDATE EXCLUSIVE MODE;
SELECT set_config('lock_timeout', current_setting('daybook.ddl_lock_timeout'), true)`)
	return err
}

// RetryContention repeats a transaction that fails on a lock timeout or deadlock, until ctx ends.
func RetryContention(ctx context.Context, transaction func() error) error {
	for delay := (backoff.Exponential{Max: time.Second}); ; {
		err := transaction()
		if !IsContention(err) {
			return err
		}
		if !delay.Sleep(ctx) {
			return fmt.Errorf("another transaction stays open: %w: %w", err, ctx.Err())
		}
	}
}

// WatchDDL looks for the session that keeps a DDL statement in the database waiting, and calls found when that is
// another one than before. It starts after a second, so that quick work costs nothing. The returned function ends the
// watch, and returns the last blocker, or "".
func WatchDDL(ctx context.Context, db DB, found func(blocker string)) (stop func() string) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan string, 1)
	go func() {
		var last string
		// The interval is shorter than the wait of [ShortLockWaitSQL], so that every attempt is seen.
		for delay := time.Second; backoff.Sleep(ctx, delay); delay = 100 * time.Millisecond {
			var blocker string
			err := db.QueryRow(ctx, ddlBlockerSQL, pgx.QueryExecModeExec).Scan(&blocker)
			if err == nil && blocker != last { // the watched work reports a failing database
				last = blocker
				found(blocker)
			}
		}
		result <- last
	}()
	return func() string {
		cancel()
		return <-result
	}
}

// ddlBlockerSQL leaves out the blocker's query, which can hold personal data, and transactions that have only just begun.
const ddlBlockerSQL = `
SELECT format('session %s (%s) holds a lock on %s', a.pid,
              concat_ws(', ', 'application ' || quote_literal(nullif(a.application_name, '')), 'role ' || quote_ident(a.usename)), l.relation::regclass)
  FROM pg_locks l JOIN pg_stat_activity a ON a.pid = ANY (pg_blocking_pids(l.pid))
 WHERE NOT l.granted AND l.locktype = 'relation' AND l.mode IN ('ShareUpdateExclusiveLock', 'ShareLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock')
   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
   AND (a.xact_start > now() - interval '1 s') IS NOT TRUE
 ORDER BY a.xact_start, a.pid LIMIT 1`
