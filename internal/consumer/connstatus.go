package consumer

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
)

// connStatus is the state of the consumer's connection after a failed attempt. It tells a database outage from a handler's
// own error, which may have the same Go type.
type connStatus struct {
	dead        bool
	interrupted bool            // a context ended during a statement, for which pgx closes the connection
	rejected    *pgconn.PgError // the error from this connection that caused the failure, if any
}

// inspect returns the state of conn after the failure err. It pings, because a connection that was lost while idle still
// looks open.
func inspect(ctx context.Context, conn *pgx.Conn, err error) connStatus {
	pg, w := conn.PgConn(), watchOf(conn.PgConn())
	status := connStatus{interrupted: w.interrupted.Load()}
	returned, _ := errors.AsType[*pgconn.PgError](spoken(err))
	// After a rollback to a savepoint the transaction is intact, and only the error's value shows where it came from.
	if pg.TxStatus() == 'E' || returned != nil && w.last != nil && *returned == *w.last {
		status.rejected = w.last
	}
	if !pg.IsClosed() && !pg.IsBusy() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = pg.Ping(ctx) // closes the connection if it fails
	}
	status.dead = pg.IsClosed()
	return status
}

// FromConn reports whether err, returned by user code that was given conn, is due to that connection: it is lost, or the
// server rejected a statement on it. conn must come from [Pool].
func FromConn(ctx context.Context, conn *pgx.Conn, err error) bool {
	status := inspect(ctx, conn, err)
	return status.dead || status.rejected != nil
}

// connWatch records the failures of one connection.
type connWatch struct {
	ctxwatch.Handler
	interrupted atomic.Bool
	last        *pgconn.PgError
}

// watchConn makes the connections of cfg record their failures. The hooks of cfg stay in effect.
func watchConn(cfg *pgx.ConnConfig) {
	build, onError := cfg.BuildContextWatcherHandler, cfg.OnPgError
	cfg.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		w := watchOf(conn)
		w.Handler = build(conn)
		return w
	}
	cfg.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if err.Code != "25P02" { // in_failed_sql_transaction follows the error that matters
			watchOf(conn).last = err
		}
		return onError == nil || onError(conn, err)
	}
}

func watchOf(conn *pgconn.PgConn) *connWatch {
	const key = "daybook.watch"
	w, ok := conn.CustomData()[key].(*connWatch)
	if !ok {
		w = new(connWatch)
		conn.CustomData()[key] = w
	}
	return w
}

// HandleCancel implements [ctxwatch.Handler].
func (w *connWatch) HandleCancel(ctx context.Context) {
	w.interrupted.Store(true)
	w.Handler.HandleCancel(ctx)
}

func (w *connWatch) reset() {
	w.interrupted.Store(false)
	w.last = nil
}
