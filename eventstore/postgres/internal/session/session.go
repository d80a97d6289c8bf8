// Package session inspects the store's connections and gives them the settings that its statements need.
package session

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// restoreTimeout bounds restoring the session settings after an AfterRelease hook, which has no context.
const restoreTimeout = 10 * time.Second

// Inspect reports whether conn leads to a standby or through a pooler. A pooler announces its own process ID
// instead of the backend's. The check leaves no state on the server.
func Inspect(ctx context.Context, conn *pgx.Conn) (standby, pooler bool, err error) {
	var backend uint32
	if err := conn.QueryRow(ctx, `SELECT pg_is_in_recovery(), pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&standby, &backend); err != nil {
		return false, false, err
	}
	return standby, backend != conn.PgConn().PID(), nil
}

// RestoreAfterHooks keeps the store's settings when a hook of the application resets the session (RESET ALL).
func RestoreAfterHooks(cfg *pgxpool.Config) {
	if prepare := pgsql.PrepareHook(cfg); prepare != nil {
		cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			if ok, err := prepare(ctx, conn); !ok || err != nil {
				return ok, err
			}
			err := Set(ctx, conn)
			return err == nil, err
		}
	} else if release := cfg.AfterRelease; release != nil {
		cfg.AfterRelease = func(conn *pgx.Conn) bool {
			ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
			defer cancel()
			return release(conn) && Set(ctx, conn) == nil
		}
	}
}

// Set applies the store's settings to a direct connection. It is idempotent.
//
//   - enable_seqscan: a plan cached while the tables were empty would keep its sequential scan as they grow.
//   - jit: an unavoidable sequential scan then looks so costly that it would be compiled.
//   - isolation: events read with the snapshot of the head would miss those committed in between.
//   - synchronous_commit: after a crash, the positions of an acknowledged append could be assigned again.
func Set(ctx context.Context, conn *pgx.Conn) error {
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
       set_config('default_transaction_isolation', 'read committed', false),
       set_config('synchronous_commit',
                  CASE current_setting('synchronous_commit') WHEN 'off' THEN 'on' ELSE current_setting('synchronous_commit') END, false)`

// AvoidPreparedStatements replaces a query mode that a transaction pooler does not support.
func AvoidPreparedStatements(c *pgx.ConnConfig) {
	if c.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement && c.DefaultQueryExecMode != pgx.QueryExecModeDescribeExec {
		return
	}
	c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	if c.DescriptionCacheCapacity == 0 {
		c.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
}
