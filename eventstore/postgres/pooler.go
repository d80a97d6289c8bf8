package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// preparesKey marks, in their custom data, the connections for which [DetectPooler] has kept prepared statements. The
// mark reaches the copies of a configuration, such as those of an App and the console.
const preparesKey = "daybook.pooler_prepares"

// DetectPooler connects once, reports whether cfg leads through a connection pooler, and makes cfg suit that pooler.
// Behind PgBouncer 1.21 or newer with max_prepared_statements above 0, the pool and an App on it keep prepared
// statements. Behind any other pooler, it acts as [AdaptToPooler]. Call it after setting the hooks of cfg.
//
//	pooler, err := postgres.DetectPooler(ctx, cfg)
//	pool, err := pgxpool.NewWithConfig(ctx, cfg)
//
// PgBouncer keeps a prepared statement for all clients. Run RECONNECT in its admin console after you have changed the
// types that one of your own queries takes or returns.
//
// DetectPooler also reports a pooler in session mode, because a client cannot tell the modes apart. Behind such a
// pooler, skip this call and set [Config.SessionPooler].
func DetectPooler(ctx context.Context, cfg *pgxpool.Config) (pooler bool, err error) {
	pooler, err = adaptUnless(ctx, cfg, pgsql.PoolerPrepares)
	if pooler && session.CachesStatements(cfg) {
		pgsql.AfterConnect(cfg, func(_ context.Context, conn *pgx.Conn) error {
			conn.PgConn().CustomData()[preparesKey] = true
			return nil
		})
	}
	return pooler, err
}

// AdaptToPooler is like [DetectPooler], but assumes that no pooler supports prepared statements, as PgBouncer did not
// before 1.21. Behind a pooler, it replaces a query mode that relies on them with [pgx.QueryExecModeCacheDescribe], so
// the server plans every statement again. It does not undo an earlier call of DetectPooler.
func AdaptToPooler(ctx context.Context, cfg *pgxpool.Config) (pooler bool, err error) {
	return adaptUnless(ctx, cfg, func(_ context.Context, conn *pgx.Conn) (bool, error) {
		return conn.PgConn().CustomData()[preparesKey] == true, nil
	})
}

// adaptUnless turns prepared statements off behind a pooler, unless prepares says that it supports them.
func adaptUnless(ctx context.Context, cfg *pgxpool.Config, prepares func(context.Context, *pgx.Conn) (bool, error)) (pooler bool, err error) {
	if cfg == nil {
		return false, errors.New("postgres: pool configuration is nil: pass the result of pgxpool.ParseConfig")
	}
	probe := cfg.Copy()
	avoidPreparedStatements(probe.ConnConfig) // the hooks of cfg may run queries
	keep := false
	err = pgsql.WithConn(ctx, probe, func(conn *pgx.Conn) (err error) {
		if _, pooler, err = session.Inspect(ctx, conn); pooler && session.CachesStatements(cfg) {
			keep, err = prepares(ctx, conn)
		}
		return err
	})
	if err != nil {
		return false, fmt.Errorf("postgres: connect: %w", session.MarkOutage(err))
	}
	if pooler && !keep {
		avoidPreparedStatements(cfg.ConnConfig)
	}
	return pooler, nil
}

// avoidPreparedStatements replaces a query mode that a transaction pooler does not support.
func avoidPreparedStatements(c *pgx.ConnConfig) {
	if c.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement && c.DefaultQueryExecMode != pgx.QueryExecModeDescribeExec {
		return
	}
	c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	if c.DescriptionCacheCapacity == 0 {
		c.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
}
