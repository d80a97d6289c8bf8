// Package standby lets token waits and reads work on streaming standbys, and on pools that reach several servers.
//
// A server never loses rows while it runs. A read therefore includes a token's write if the same server has confirmed the
// token before. [Pin] keeps both on one server where it can, and [SameServer] fails a read that reaches another one.
package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Querier is projection.Querier.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// ServerSQL is an expression that identifies one run of a server, by the microsecond at which it started.
const ServerSQL = `extract(epoch FROM pg_postmaster_start_time())::text`

// Pin returns one connection of db if it is a pool, and otherwise db itself. With inTx it begins a transaction on the
// pool, which stays on one server even behind a proxy that routes each statement.
func Pin(ctx context.Context, db Querier, inTx bool) (pinned Querier, release func(), err error) {
	pool, ok := db.(*pgxpool.Pool)
	switch {
	case !ok:
		return db, func() {}, nil
	case inTx:
		tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
		return tx, func() { // ctx limits only the wait, and may have ended
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = tx.Rollback(ctx) // a failure closes the connection
		}, err
	}
	conn, err := pool.Acquire(ctx)
	return conn, conn.Release, err
}

const outdated = "daybook: the read reached another server or version than its check"

// Require returns a condition that is true if condition is, and otherwise fails its statement. A condition that only
// removed the rows could not be told from an empty result.
func Require(condition string) string {
	return "(CASE WHEN " + condition + " THEN 'true' ELSE '" + outdated + "' END)::boolean"
}

// SameServer returns the condition that [ServerSQL] is id, which is a number.
func SameServer(id string) string { return ServerSQL + " = " + "'" + id + "'" }

// isOutdated reports whether a condition of [Require] failed.
func isOutdated(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.Contains(server.Message, outdated)
}

// isConflict reports whether a standby canceled a statement or ended its session in order to continue replay.
func isConflict(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgsql.Is(server, "40") && (server.Routine == "ProcessInterrupts" || strings.Contains(server.Routine, "RecoveryConflict"))
}

// MayRepeat reports whether a read of db that failed with err may succeed at once. After a conflict, or a serialization
// failure at the database's default isolation level, only a pool is sure to be usable.
func MayRepeat(db Querier, err error) bool {
	_, pooled := db.(*pgxpool.Pool)
	_, inTx := db.(pgx.Tx)
	return pooled && (isConflict(err) || pgsql.Is(err, pgsql.SerializationFailure)) || !inTx && isOutdated(err)
}

// MarkOutage makes a conflict or an outdated read match eventstore.ErrUnavailable.
func MarkOutage(err error) error {
	switch {
	case isOutdated(err):
		return outage.Mark(fmt.Errorf("%w: read again, through a pool or a transaction", err))
	case isConflict(err):
		return outage.Mark(err)
	}
	return err
}
