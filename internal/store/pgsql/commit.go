package pgsql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/daybook-go/daybook/internal/base/outage"
)

// cancelTimeout limits the request that cancels an interrupted commit.
const cancelTimeout = 15 * time.Second

// Beginner is a pool or a connection.
type Beginner interface {
	BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error)
}

// Transact is [pgx.BeginTxFunc] with [Commit]. Use it for a change that is acknowledged to a caller.
func Transact(ctx context.Context, db Beginner, options pgx.TxOptions, f func(pgx.Tx) error) error {
	tx, err := db.BeginTx(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }() // a failed rollback closes the connection
	if err := f(tx); err != nil {
		return err
	}
	return Commit(ctx, tx)
}

// Commit commits tx, which must not be a savepoint. It works on any connection, including the application's. If the
// commit may be lost, the error matches [outage.ErrUnconfirmed].
//
// Commit waits for the synchronous standbys even if tx has changed nothing, because tx may repeat a call that was not
// confirmed. That takes extra round trips; see [CommitConn].
func Commit(ctx context.Context, tx pgx.Tx) error {
	var synchronous bool
	if err := tx.QueryRow(ctx, "SELECT "+HasStandbysSQL, pgx.QueryExecModeExec).Scan(&synchronous); Is(err, InFailedTransaction) {
		return tx.Commit(ctx) // reports the rollback
	} else if err != nil {
		return err
	}
	if !synchronous {
		return MarkUnconfirmed(tx.Commit(ctx))
	}
	if err := execCommitting(ctx, tx.Conn(), awaitStandbysSQL+"; COMMIT AND CHAIN"); err != nil {
		return err
	}
	_ = tx.Commit(ctx) // ends the empty transaction that was chained, so that tx releases its connection
	return nil
}

// CommitConn commits the transaction of conn in one round trip, and reports errors like [Commit]. A [pgx.Tx] of conn must
// not be used afterwards.
func CommitConn(ctx context.Context, conn *pgx.Conn) error {
	return execCommitting(ctx, conn, "SET LOCAL client_min_messages = warning; COMMIT")
}

// execCommitting runs statements that end with a commit. It reads the server's messages itself, because pgx passes
// warnings only to a hook that cannot be added to an open connection.
func execCommitting(ctx context.Context, conn *pgx.Conn, sql string) (err error) {
	if tracer := conn.Config().Tracer; tracer != nil {
		ctx = tracer.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: sql})
		defer func() { tracer.TraceQueryEnd(ctx, conn, pgx.TraceQueryEndData{Err: err}) }()
	}
	pg := conn.PgConn()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case pg.IsClosed():
		return pgconn.ErrConnClosed
	case pg.IsBusy():
		return errors.New("commit: the rows of a query are still open")
	}
	pg.Frontend().SendQuery(&pgproto3.Query{String: sql})
	if err := pg.Frontend().Flush(); err != nil {
		return abandonCommit(ctx, pg, err)
	}
	var failure error
	for {
		received, err := pg.ReceiveMessage(ctx)
		if err != nil {
			return cmp.Or(failure, abandonCommit(ctx, pg, err))
		}
		switch message := received.(type) {
		case *pgproto3.NoticeResponse:
			if isCancelledWait(message.Routine) {
				failure = errWaitCancelled
			}
		case *pgproto3.ErrorResponse:
			failure = cmp.Or(failure, MarkUnconfirmed(pgconn.ErrorResponseToPgError(message)))
		case *pgproto3.ReadyForQuery:
			return failure
		}
	}
}

// abandonCommit closes a connection whose answer is incomplete. Like pgx, it cancels the statement in the background:
// a commit keeps its locks while it waits for a standby.
func abandonCommit(ctx context.Context, conn *pgconn.PgConn, cause error) error {
	if !conn.IsClosed() {
		_ = conn.Close(ctx)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), cancelTimeout)
			defer cancel()
			_ = conn.CancelRequest(ctx) // reads only immutable state
		}()
	}
	// pgx wraps the errors of ReceiveMessage as safe to retry, which is not true of the commit.
	if pgconn.SafeToRetry(cause) {
		cause = cmp.Or(ctx.Err(), errors.Unwrap(cause), cause)
	}
	return fmt.Errorf("%w: %w", outage.ErrUnconfirmed, MarkOwn(cause))
}
