package pgsql

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Detach takes a connection out of pool for good. disconnect runs the pool's BeforeClose hook and closes the
// connection. It waits for the server only until ctx ends.
func Detach(ctx context.Context, pool *pgxpool.Pool) (conn *pgx.Conn, disconnect func(), err error) {
	pooled, err := pool.Acquire(ctx)
	if err != nil {
		return nil, nil, err
	}
	conn = pooled.Hijack()
	beforeClose := pool.Config().BeforeClose
	return conn, func() {
		defer context.AfterFunc(ctx, func() { CloseSocket(conn.PgConn()) })() // the hook has no context
		if beforeClose != nil {
			beforeClose(conn)
		}
		_ = conn.Close(ctx)
	}, nil
}

// Connect opens a connection with every hook of cfg; see [Detach]. Unlike [WithConn], it suits a server that may have
// stopped answering, for which a closing pool waits 15 s.
func Connect(ctx context.Context, cfg *pgxpool.Config) (conn *pgx.Conn, disconnect func(), err error) {
	cfg = cfg.Copy()
	cfg.MaxConns = 1
	cfg.MinConns = 0
	cfg.MinIdleConns = 0
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, nil, err
	}
	defer pool.Close()
	return Detach(ctx, pool)
}
