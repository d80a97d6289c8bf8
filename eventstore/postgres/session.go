package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ownConfig derives the configuration of the store's pool from the application's pool.
func ownConfig(pool *pgxpool.Pool, cfg Config) *pgxpool.Config {
	own := pool.Config()
	own.MaxConns = cfg.MaxConns
	own.MinConns = min(own.MinConns, own.MaxConns)
	own.MinIdleConns = min(own.MinIdleConns, own.MaxConns)
	pgsql.AfterConnect(own, func(ctx context.Context, conn *pgx.Conn) error {
		standby, pooler, err := inspectSession(ctx, conn)
		switch {
		case err != nil:
			return fmt.Errorf("postgres: prepare connection: %w", err)
		case standby:
			return ErrStandby
		case cfg.TransactionPooler:
			return nil
		case pooler && !cfg.SessionPooler:
			return ErrPooler
		}
		return setSession(ctx, conn)
	})
	if cfg.TransactionPooler {
		pgsql.ExplainPooler(own, cfg.Logger)
	} else {
		restoreSessionAfterHooks(own)
	}
	return own
}

// checkPool rejects a nil pool and any encoding other than UTF-8. The driver always sends UTF-8, which the server would
// silently misread.
func checkPool(ctx context.Context, pool *pgxpool.Pool) error {
	if pool == nil {
		return errors.New("postgres: pool is nil: pass the pool of the store's database")
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("postgres: connect: %w", markOutage(err))
	}
	defer conn.Release()
	for parameter, remedy := range map[string]string{
		"server_encoding": "create the database with ENCODING 'UTF8'",
		"client_encoding": "remove it from the connection string and the role's settings",
	} {
		// A pooler may not forward the parameter.
		if got := conn.Conn().PgConn().ParameterStatus(parameter); got != "" && got != "UTF8" {
			return fmt.Errorf("postgres: %s is %s, not UTF8: %s", parameter, got, remedy)
		}
	}
	return nil
}

// restoreTimeout bounds restoring the session settings after an AfterRelease hook, which has no context.
const restoreTimeout = 10 * time.Second

// inspectSession reports whether conn leads to a standby or through a pooler. A pooler announces its own process ID
// instead of the backend's. The check leaves no state on the server.
func inspectSession(ctx context.Context, conn *pgx.Conn) (standby, pooler bool, err error) {
	var backend uint32
	if err := conn.QueryRow(ctx, `SELECT pg_is_in_recovery(), pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&standby, &backend); err != nil {
		return false, false, err
	}
	return standby, backend != conn.PgConn().PID(), nil
}

// restoreSessionAfterHooks keeps the store's settings when a hook of the application resets the session (RESET ALL).
// A hook that sends nothing costs no round trip.
func restoreSessionAfterHooks(cfg *pgxpool.Config) {
	if prepare := pgsql.PrepareHook(cfg); prepare != nil {
		cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			used := pgsql.UsedSince(conn.PgConn())
			if ok, err := prepare(ctx, conn); !ok || err != nil || !used() {
				return ok, err
			}
			err := setSession(ctx, conn)
			return err == nil, err
		}
	}
	if release := cfg.AfterRelease; release != nil {
		cfg.AfterRelease = func(conn *pgx.Conn) bool {
			ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
			defer cancel()
			used := pgsql.UsedSince(conn.PgConn())
			return release(conn) && (!used() || setSession(ctx, conn) == nil)
		}
	}
}

// setSession applies the store's settings to a direct connection. It is idempotent.
//
//   - enable_seqscan: a plan cached while the tables were empty would keep its sequential scan as they grow.
//   - jit: an unavoidable sequential scan then looks so costly that it would be compiled.
//   - isolation: events read with the snapshot of the head would miss those committed in between.
//   - synchronous_commit: after a crash, the positions of an acknowledged append could be assigned again.
//   - client_min_messages: only a warning reports that the wait for a synchronous standby was cancelled.
func setSession(ctx context.Context, conn *pgx.Conn) error {
	if _, err := conn.Exec(ctx, connectSQL); err != nil {
		return fmt.Errorf("postgres: prepare connection: %w", err)
	}
	return nil
}

const connectSQL = `
SELECT set_config('daybook.seqscan_outside', coalesce(nullif(current_setting('daybook.seqscan_outside', true), ''), current_setting('enable_seqscan')), false),
       set_config('enable_seqscan', 'off', false),
       set_config('daybook.jit_outside', coalesce(nullif(current_setting('daybook.jit_outside', true), ''), current_setting('jit')), false),
       set_config('jit', 'off', false),
       ` + pgsql.ShowSessionWarningsSQL + `,
       set_config('default_transaction_isolation', 'read committed', false),
       set_config('synchronous_commit',
                  CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, false)`
