package keyed

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// noRange is the error code of a write that has no valid log position, such as the first one after a failover.
const noRange = "23514"

// Transact runs enqueue in a transaction. If the log has no position for it, Transact repairs that as an append would,
// and runs it once more.
func Transact(ctx context.Context, pool *pgxpool.Pool, schema string, options pgx.TxOptions, enqueue func(pgx.Tx) error) error {
	err := pgx.BeginTxFunc(ctx, pool, options, enqueue)
	if pgsql.Is(err, noRange) {
		if _, err = pool.Exec(ctx, pgsql.Expand(`SELECT {schema}.ensure_ranges(2)`, schema)); err == nil {
			err = pgx.BeginTxFunc(ctx, pool, options, enqueue)
		}
	}
	pgsql.ResetIfReadOnly(pool, err)
	return err
}
