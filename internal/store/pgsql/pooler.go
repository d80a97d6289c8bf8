package pgsql

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// PoolerPreparesRemedy says how to keep prepared statements behind a pooler in transaction mode.
	PoolerPreparesRemedy = "use PgBouncer 1.21 or newer with max_prepared_statements above 0"

	lostStatementRemedy = "the pooler may not support prepared statements: " + PoolerPreparesRemedy +
		", or call postgres.DetectPooler or AdaptToPooler before creating the pool"
	stalePlanRemedy = "run RECONNECT in the admin console of PgBouncer, which keeps the statement for all clients"
)

// PoolerPrepares reports whether conn leads through a PgBouncer that prepares a client's statements on whichever server
// connection runs them. Such a PgBouncer gives each statement a name of its own. The answer is false if the server hides
// these names. The check leaves no statement behind another pooler.
func PoolerPrepares(ctx context.Context, conn *pgx.Conn) (renamed bool, _ error) {
	const (
		name = "daybook_pooler_check"
		sql  = `SELECT EXISTS (SELECT FROM pg_prepared_statements WHERE statement = current_query() AND starts_with(name, 'PGBOUNCER_'))`
	)
	// The transaction keeps all steps on one server connection.
	err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if _, err := tx.Prepare(ctx, name, sql); err != nil {
			return err
		}
		return errors.Join(tx.QueryRow(ctx, name).Scan(&renamed), conn.Deallocate(ctx, name))
	})
	if IsRefusal(err) {
		return false, nil
	}
	return renamed, err
}

// IsStalePlan reports whether a prepared statement failed because the type of its result has changed.
func IsStalePlan(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && server.Code == "0A000" && server.Routine == "RevalidateCachedQuery"
}

// ExplainPooler logs the remedy for the errors that prepared statements meet behind a pooler in transaction mode, at most
// once a minute. pgx lets no hook add it to the error itself. If it is called again for a copy of cfg, the first log
// counts. The hooks of cfg stay in effect.
func ExplainPooler(cfg *pgxpool.Config, log *slog.Logger) {
	var mu sync.Mutex
	var logged time.Time
	warn := func(err error, remedy string) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(logged) >= time.Minute {
			logged = time.Now()
			log.Warn("a prepared statement failed behind the pooler", "error", err, "remedy", remedy)
		}
	}
	Configure(cfg, func(c *pgx.ConnConfig) {
		next := c.OnPgError
		c.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
			keep := next == nil || next(conn, err)
			if remedy := poolerRemedy(err); remedy != "" && err.Hint == "" {
				err.Hint = remedy // for the hook of a later call
				warn(err, remedy)
			}
			return keep
		}
	})
}

func poolerRemedy(err *pgconn.PgError) string {
	switch {
	case Is(err, "26000", "42P05"): // invalid_sql_statement_name, duplicate_prepared_statement
		return lostStatementRemedy
	case IsStalePlan(err):
		return stalePlanRemedy
	}
	return ""
}
