package pgsql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The timeouts and the default isolation level of a role or a database are chosen for the application's commands and
// queries. Maintenance, such as a check, an import or an operator's action, must not depend on them. It changes the
// settings for one transaction at a time, which works behind a pooler and leaves nothing in the application's pool.

const (
	// NoTransactionTimeoutSQL is an expression that stops the timer of transaction_timeout, which starts with the
	// transaction. Servers before version 17 lack the setting.
	NoTransactionTimeoutSQL = `CASE WHEN current_setting('transaction_timeout', true) <> '0' THEN set_config('transaction_timeout', '0', true) END`

	// liftTimeoutsSQL is a statement that lifts the timeouts for the rest of its transaction. A limit on idle time stays,
	// because it frees the locks of a frozen process, but it becomes at least a minute.
	liftTimeoutsSQL = `SELECT set_config('statement_timeout', '0', true), set_config('lock_timeout', '0', true), ` + NoTransactionTimeoutSQL + `,
       CASE WHEN current_setting('idle_in_transaction_session_timeout')::interval BETWEEN '1ms' AND '1min'
            THEN set_config('idle_in_transaction_session_timeout', '1min', true) END`

	// NoTenantSQL is an expression that ignores, for the rest of its transaction, a tenant that the application's
	// connection has named in the setting daybook.tenant.
	NoTenantSQL = `CASE WHEN current_setting('daybook.tenant', true) <> '' THEN set_config('daybook.tenant', '', true) END`

	// maintenanceSQL also prevents compilation. The estimate for one tenant or stream grows with the whole table, so
	// PostgreSQL would compile a statement that reads a few rows.
	maintenanceSQL = liftTimeoutsSQL + `, ` + NoJITSQL + `, ` + NoTenantSQL
)

// MaintenanceTx returns the options of a read committed transaction that the role's timeouts do not end.
func MaintenanceTx() pgx.TxOptions {
	return pgx.TxOptions{BeginQuery: "BEGIN ISOLATION LEVEL READ COMMITTED; " + maintenanceSQL}
}

// MaintenanceTxIdleFor is [MaintenanceTx] with its own limit on the time between two statements.
func MaintenanceTxIdleFor(limit time.Duration) pgx.TxOptions {
	options := MaintenanceTx()
	options.BeginQuery += fmt.Sprintf("; SET LOCAL idle_in_transaction_session_timeout = %d", limit.Milliseconds())
	return options
}

// SnapshotTx returns the options of a read-only transaction without any timeout. It takes its snapshot at once, so its
// caller must end with [RequireNoRewrite]. Prefer [SnapshotTxOf].
func SnapshotTx() pgx.TxOptions {
	return pgx.TxOptions{BeginQuery: beginSnapshotSQL + maintenanceSQL}
}

// SnapshotTxOf is [SnapshotTx] for a reader of tables, whose names are quoted. It locks them first, because a snapshot
// sees no rows in a table that is rewritten later, as by REPACK (CONCURRENTLY), or that takes the name later.
func SnapshotTxOf(tables ...string) pgx.TxOptions {
	const noTimeouts = "SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0; "
	return pgx.TxOptions{BeginQuery: beginSnapshotSQL + noTimeouts + LockForReadSQL(tables...) + "; " + maintenanceSQL}
}

// LockForReadSQL is a statement that takes the locks of a query on tables, and no snapshot.
func LockForReadSQL(tables ...string) string {
	return "LOCK TABLE " + strings.Join(tables, ", ") + " IN ACCESS SHARE MODE"
}

// Tables returns the quoted names of tables in a schema.
func Tables(schema string, names ...string) []string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = Quote(schema, name)
	}
	return quoted
}

// RequireNoRewrite fails if a table that tx has read was rewritten after its snapshot. It is for a reader that cannot lock
// first, because it must report on the other tables while one is locked.
func RequireNoRewrite(ctx context.Context, tx pgx.Tx) error {
	var table *string
	err := tx.QueryRow(ctx, `
SELECT min(c.oid::regclass::text) FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
 WHERE l.pid = pg_backend_pid() AND c.relkind = 'r' AND c.relfilenode NOT IN (0, pg_relation_filenode(c.oid))`).Scan(&table)
	if table != nil {
		return fmt.Errorf("the table %s was rewritten while it was being read: try again", *table)
	}
	return err
}

const beginSnapshotSQL = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL idle_in_transaction_session_timeout = 0; "

// Maintenance returns a DB that runs each statement or batch in a [MaintenanceTx], and plans it with its arguments. That
// takes one more round trip. If db is not a pool, it may be in the caller's transaction, and is returned unchanged.
func Maintenance(db DB) DB {
	pool, ok := db.(*pgxpool.Pool)
	if !ok {
		return db
	}
	begin := MaintenanceTxIdleFor(time.Minute).BeginQuery + "; SELECT " + CustomPlansSQL
	return Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return pgx.FailedBatchResults(b, err)
		}
		release := func() {
			if conn.Conn().PgConn().TxStatus() != 'I' {
				_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
			}
			conn.Release()
		}
		// The settings cannot be part of the batch: pgx prepares its statements first, and that already waits for locks.
		if _, err := conn.Exec(ctx, begin+accessModeSQL(conn.Conn())); err != nil {
			release()
			return pgx.FailedBatchResults(b, err)
		}
		// The commit is part of it, so that a frozen process cannot keep the locks that the statements take.
		all := &pgx.Batch{QueuedQueries: slices.Clone(b.QueuedQueries)}
		all.Queue("COMMIT")
		return OnClose(conn.SendBatch(ctx, all), release)
	})
}

const (
	// timeoutSettings lists the settings that end a statement, a transaction or a session, as an array.
	timeoutSettings = `ARRAY['statement_timeout', 'lock_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout']`

	defaultReadCommittedSQL = `set_config('default_transaction_isolation', 'read committed', false)`
)

// DedicateToMaintenance lifts all timeouts of a session, and makes read committed its default. conn must not lead through
// a pooler in transaction mode, and the caller must close it afterwards.
func DedicateToMaintenance(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `SELECT `+defaultReadCommittedSQL+`,
       (SELECT count(set_config(name, '0', false)) FROM unnest(`+timeoutSettings+`) name WHERE current_setting(name, true) IS NOT NULL)`)
	return err
}

// RaiseTimeouts is for the pool of a tool. Its connections default to read committed, and each timeout that the role or
// the server sets becomes at least a minute. A timeout in the connection string stays. Behind a pooler, it does nothing.
func RaiseTimeouts(cfg *pgxpool.Config) {
	const raise = defaultReadCommittedSQL + `,
       (SELECT count(set_config(name, '1min', false)) FROM pg_settings
         WHERE CASE WHEN name = ANY (` + timeoutSettings + `) AND source <> 'client' THEN setting::int BETWEEN 1 AND 60000 END)`
	AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := evaluateIfDirect(ctx, conn, raise)
		if IsRefusal(err) { // `daybook status` reports it
			_, err = evaluateIfDirect(ctx, conn, defaultReadCommittedSQL)
		}
		return err
	})
}

// IsDirect reports whether a connection of pool is known to lead through no pooler. It returns false after an error.
func IsDirect(ctx context.Context, pool *pgxpool.Pool) (direct bool) {
	_ = pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) (err error) {
		direct, err = evaluateIfDirect(ctx, conn.Conn(), "true")
		return err
	})
	return direct
}

// setIfDirect calls [evaluateIfDirect] on each new connection.
func setIfDirect(cfg *pgxpool.Config, expressions string) {
	AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := evaluateIfDirect(ctx, conn, expressions)
		return err
	})
}

// evaluateIfDirect evaluates a list of expressions, unless conn leads through a pooler, whose sessions other clients
// share. A pooler announces its own process ID instead of the backend's.
func evaluateIfDirect(ctx context.Context, conn *pgx.Conn, expressions string) (evaluated bool, err error) {
	sql := fmt.Sprintf("SELECT %s WHERE pg_backend_pid() = %d", expressions, conn.PgConn().PID())
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		return false, err
	}
	return len(results[0].Rows) > 0, nil
}
