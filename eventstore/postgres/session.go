package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres/internal/session"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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
			return ErrStandby
		case cfg.TransactionPooler:
			return nil
		case pooler && !cfg.SessionPooler:
			return ErrPooler
		}
		return session.Set(ctx, conn)
	})
	if !cfg.TransactionPooler {
		session.RestoreAfterHooks(own)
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

// AdaptToPooler connects once and reports whether cfg leads through a connection pooler such as PgBouncer. If so, it
// replaces a query mode that relies on prepared statements with [pgx.QueryExecModeCacheDescribe]. Call it before
// creating the pool, and pass the result as [Config.TransactionPooler]:
//
//	pooler, err := postgres.AdaptToPooler(ctx, cfg)
//	pool, err := pgxpool.NewWithConfig(ctx, cfg)
//	store, err := postgres.New(ctx, pool, postgres.Config{TransactionPooler: pooler})
//
// It also reports a pooler in session mode, because a client cannot tell the modes apart. Behind such a pooler, skip
// this call and set [Config.SessionPooler].
func AdaptToPooler(ctx context.Context, cfg *pgxpool.Config) (pooler bool, err error) {
	if cfg == nil {
		return false, errors.New("postgres: pool configuration is nil: pass the result of pgxpool.ParseConfig")
	}
	probe := cfg.Copy()
	session.AvoidPreparedStatements(probe.ConnConfig) // the hooks of cfg may run queries
	err = pgsql.WithConn(ctx, probe, func(conn *pgx.Conn) (err error) {
		_, pooler, err = session.Inspect(ctx, conn)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("postgres: connect: %w", markOutage(err))
	}
	if pooler {
		session.AvoidPreparedStatements(cfg.ConnConfig)
	}
	return pooler, nil
}

// readCommittedSQL starts the store's implicit transactions behind a pooler, where the session's default cannot be set.
// The setting ends with the transaction. Unlike SET TRANSACTION, it raises no warning outside BEGIN.
const readCommittedSQL = `SET transaction_isolation = 'read committed'`
