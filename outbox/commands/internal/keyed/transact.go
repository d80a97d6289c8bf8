package keyed

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// noRange is the error code of a write that has no valid log position, such as the first one after a failover.
const noRange = "23514"

// Transact runs enqueue in a transaction. A missing log position counts as an outage, because a running store repairs it.
func Transact(ctx context.Context, pool *pgxpool.Pool, options pgx.TxOptions, enqueue func(pgx.Tx) error) error {
	err := pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		tx, err := conn.BeginTx(ctx, options)
		if err != nil {
			return err
		}
		if err := enqueue(tx); err != nil {
			_ = tx.Rollback(ctx) // a failed rollback closes the connection
			return err
		}
		return pgsql.CommitConn(ctx, conn.Conn())
	})
	if pgsql.Is(err, noRange) {
		return fmt.Errorf("%w: %w: %w", eventstore.ErrUnavailable, sentinel.ErrNoRange, err)
	}
	pgsql.ResetIfReadOnly(pool, err)
	return err
}
