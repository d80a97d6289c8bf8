package pgstore

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// ownConfig derives the configuration of the store's pool from the application's pool.
func ownConfig(pool *pgxpool.Pool, cfg Config) *pgxpool.Config {
	own := pool.Config()
	own.MaxConns = cfg.MaxConns
	own.MinConns = min(own.MinConns, own.MaxConns)
	own.MinIdleConns = min(own.MinIdleConns, own.MaxConns)
	pgsql.AfterConnect(own, func(ctx context.Context, conn *pgx.Conn) error {
		standby, pooler, err := session.Inspect(ctx, conn)
		switch {
		case err != nil:
			return fmt.Errorf("postgres: prepare connection: %w", err)
		case standby:
			return postgres.ErrStandby
		case cfg.TransactionPooler:
			return nil
		case pooler && !cfg.SessionPooler:
			return postgres.ErrPooler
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

// restoreTimeout bounds restoring the session settings after an AfterRelease hook, which has no context.
const restoreTimeout = 10 * time.Second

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
