package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pgsql"
)

// AdaptToPooler connects once and reports whether cfg leads through a connection pooler such as PgBouncer. If so, it
// replaces a query mode that relies on prepared statements with [pgx.QueryExecModeCacheDescribe]. Call it before
// creating the pool, and pass the result as [Config.TransactionPooler]:
//
//	pooler, err := postgres.AdaptToPooler(ctx, cfg)
//	pool, err := pgxpool.NewWithConfig(ctx, cfg)
//	store, err := postgres.New(ctx, pool, postgres.Config{TransactionPooler: pooler})
//
// A pooler in session mode is reported too: a client cannot tell the modes apart.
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
		return false, fmt.Errorf("postgres: connect: %w", err)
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

// sendOne is sendReadCommitted for one statement.
func (p *ownPool) sendOne(ctx context.Context, sql string, args []any) pgx.BatchResults {
	if len(args) > 0 {
		if _, ok := args[0].(pgx.QueryExecMode); ok { // a batch always uses the mode of the pool
			args = args[1:]
		}
	}
	b := &pgx.Batch{}
	b.Queue(sql, args...)
	return p.sendReadCommitted(ctx, b)
}

// batchRow is the only result of a batch.
type batchRow struct{ results pgx.BatchResults }

// Scan reads the row and closes the batch.
func (r batchRow) Scan(dest ...any) error {
	return cmp.Or(r.results.QueryRow().Scan(dest...), r.results.Close())
}

// batchRows are the only result of a batch.
type batchRows struct {
	pgx.Rows
	results pgx.BatchResults
	err     error
}

// Close closes the batch too.
func (r *batchRows) Close() {
	if r.results != nil {
		r.Rows.Close()
		r.err, r.results = cmp.Or(r.err, r.results.Close()), nil
	}
}

// Next closes the batch after the last row.
func (r *batchRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

// Err includes a failed commit.
func (r *batchRows) Err() error { return cmp.Or(r.Rows.Err(), r.err) }
