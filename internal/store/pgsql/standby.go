package pgsql

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
)

// HasStandbysSQL is true if commits wait for synchronous standbys.
const HasStandbysSQL = `current_setting('synchronous_standby_names') <> ''`

const (
	// ShowWarningsSQL is an expression that makes the server send the warnings of the current transaction. If the wait
	// for a synchronous standby is cancelled, the commit succeeds, and only a warning tells the client.
	ShowWarningsSQL = `set_config('client_min_messages', ` + warningLevel + `, true)`
	// ShowSessionWarningsSQL is [ShowWarningsSQL] for the session.
	ShowSessionWarningsSQL = `set_config('client_min_messages', ` + warningLevel + `, false)`

	warningLevel = `replace(current_setting('client_min_messages'), 'error', 'warning')`
)

// A commit waits only if it has written to the WAL. An empty message does that without a lock or a table.
const awaitStandbysSQL = `
SELECT set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true),
       ` + ShowWarningsSQL + `, pg_logical_emit_message(true, 'daybook', ''::text)`

var errWaitCancelled = outage.Mark(fmt.Errorf("%w: %w", outage.ErrUnconfirmed, outage.ErrWaitCancelled))

// isCancelledWait recognizes the warning by its origin. Its code is that of any warning, 01000, and the server
// translates its text.
func isCancelledWait(routine string) bool { return routine == "SyncRepWaitForLSN" }

// FailCancelledWaits makes a statement on the connections of cfg fail with [outage.ErrUnconfirmed] if its wait for a
// synchronous standby is cancelled. The connection is then closed, as if it had been lost during the commit. The hooks of
// cfg stay in effect.
//
// Behind a pooler, a session has no settings of its own, so the transaction must include [ShowWarningsSQL].
func FailCancelledWaits(cfg *pgxpool.Config) {
	Configure(cfg, func(c *pgx.ConnConfig) {
		next := c.OnNotice
		c.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
			if next != nil {
				next(conn, notice)
			}
			// This hook cannot return an error, and pgx may already have buffered the report of success.
			if isCancelledWait(notice.Routine) {
				*conn.Frontend() = *pgproto3.NewFrontend(failingReader{errWaitCancelled}, conn.Conn())
			}
		}
	})
	setIfDirect(cfg, ShowSessionWarningsSQL)
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }

// AwaitStandbys waits until the synchronous standbys, if any, have every visible commit. If db is a transaction, its
// commit waits instead. db must be a [pgxpool.Pool], a transaction, or use connections with [FailCancelledWaits].
//
// Call it before acknowledging a duplicate. A commit whose wait was cancelled, or ended by a restart, is visible
// although a failover would lose it.
func AwaitStandbys(ctx context.Context, db DB) error {
	var synchronous bool
	err := db.QueryRow(ctx, "SELECT "+HasStandbysSQL).Scan(&synchronous)
	if err == nil && synchronous {
		err = MarkUnconfirmed(emitMessage(ctx, db))
	}
	if err != nil {
		return fmt.Errorf("wait for synchronous standbys: %w", MarkOwn(err))
	}
	return nil
}

func emitMessage(ctx context.Context, db DB) error {
	if pool, ok := db.(*pgxpool.Pool); ok {
		return pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return execCommitting(ctx, conn.Conn(), awaitStandbysSQL) })
	}
	_, err := db.Exec(ctx, awaitStandbysSQL)
	return err
}

// Unconfirmed reports whether a round trip that included a commit has failed at a point at which the commit may have
// happened.
func Unconfirmed(err error) bool {
	if errors.Is(err, outage.ErrUnconfirmed) {
		return true
	}
	if pgconn.SafeToRetry(err) || Is(err, IdleInTransaction) { // An idle timeout precedes any COMMIT.
		return false
	}
	if _, ok := errors.AsType[*pgconn.PgError](err); ok {
		return !RolledBack(err)
	}
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	return !connecting
}

// MarkUnconfirmed makes err match [outage.ErrUnconfirmed] if [Unconfirmed] is true for it.
func MarkUnconfirmed(err error) error {
	if err == nil || errors.Is(err, outage.ErrUnconfirmed) || !Unconfirmed(err) {
		return err
	}
	return fmt.Errorf("%w: %w", outage.ErrUnconfirmed, MarkOwn(err))
}
