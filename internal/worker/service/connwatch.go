package service

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ConnFailures returns the last server error on a connection of a [Pool], and whether a context ended during a statement.
func ConnFailures(conn *pgconn.PgConn) (last *pgconn.PgError, interrupted bool) {
	w := watchOf(conn)
	return w.last, w.interrupted.Load()
}

// IsWorkerConn reports whether conn belongs to a [Pool].
func IsWorkerConn(conn *pgx.Conn) bool { return watchOf(conn.PgConn()).Handler != nil }

// CleanupContext returns a context for a rollback or ping on a connection of a [Pool]. It has its own timeout, and is
// not cancelled with ctx.
func CleanupContext(ctx context.Context, conn *pgconn.PgConn) (context.Context, context.CancelFunc) {
	return watchOf(conn).latency.WithTimeout(context.WithoutCancel(ctx), time.Second)
}

// connWatch records the failures of one connection.
type connWatch struct {
	ctxwatch.Handler
	interrupted atomic.Bool
	last        *pgconn.PgError
	latency     *pgsql.Latency
}

// watchConn makes the connections of cfg record their failures. The hooks of cfg stay in effect.
func watchConn(cfg *pgx.ConnConfig, latency *pgsql.Latency) {
	build, onError := cfg.BuildContextWatcherHandler, cfg.OnPgError
	cfg.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		w := watchOf(conn)
		w.Handler, w.latency = build(conn), latency
		return w
	}
	cfg.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
		if err.Code != pgsql.InFailedTransaction { // that code is only the consequence of an earlier error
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
