package consumer

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/worker/service"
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
	pg := conn.PgConn()
	last, interrupted := service.ConnFailures(pg)
	status := connStatus{interrupted: interrupted}
	returned, _ := errors.AsType[*pgconn.PgError](spoken(err))
	// After a rollback to a savepoint the transaction is intact, and only the error's value shows where it came from.
	if pg.TxStatus() == 'E' || returned != nil && last != nil && *returned == *last {
		status.rejected = last
	}
	if !pg.IsClosed() && !pg.IsBusy() {
		ctx, cancel := service.CleanupContext(ctx, pg)
		defer cancel()
		_ = pg.Ping(ctx) // closes the connection if it fails
	}
	status.dead = pg.IsClosed()
	return status
}

// FromConn reports whether err, returned by user code that was given conn, is due to that connection: it is lost, or the
// server rejected a statement on it. conn must come from a [service.Pool].
func FromConn(ctx context.Context, conn *pgx.Conn, err error) bool {
	status := inspect(ctx, conn, err)
	return status.dead || status.rejected != nil
}
