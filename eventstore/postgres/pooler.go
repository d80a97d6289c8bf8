package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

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
	avoidPreparedStatements(probe.ConnConfig) // the hooks of cfg may run queries
	err = pgsql.WithConn(ctx, probe, func(conn *pgx.Conn) (err error) {
		_, pooler, err = inspectConn(ctx, conn)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("postgres: connect: %w", markOutage(err))
	}
	if pooler {
		avoidPreparedStatements(cfg.ConnConfig)
	}
	return pooler, nil
}

func avoidPreparedStatements(c *pgx.ConnConfig) {
	if c.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement && c.DefaultQueryExecMode != pgx.QueryExecModeDescribeExec {
		return
	}
	c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	if c.DescriptionCacheCapacity == 0 {
		c.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
}

// readCommittedSQL starts the store's implicit transactions behind a pooler, where the session's default cannot be set.
// The setting ends with the transaction. Unlike SET TRANSACTION, it raises no warning outside BEGIN.
const readCommittedSQL = `SET transaction_isolation = 'read committed'`

// sendReadCommitted sends b as one READ COMMITTED transaction. The results start with the first statement of b.
func (p *ownPool) sendReadCommitted(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	all := &pgx.Batch{}
	all.Queue(readCommittedSQL)
	all.QueuedQueries = append(all.QueuedQueries, b.QueuedQueries...)
	results := p.Pool.SendBatch(ctx, all)
	_, _ = results.Exec() // every later call returns the error again
	return results
}
