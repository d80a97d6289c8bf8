package pgsql

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Configure applies change to the configuration of each new connection, after the BeforeConnect hook of cfg.
func Configure(cfg *pgxpool.Config, change func(*pgx.ConnConfig)) {
	cfg.BeforeConnect = chain(cfg.BeforeConnect, func(_ context.Context, c *pgx.ConnConfig) error {
		change(c)
		return nil
	})
}

// AfterConnect runs hook on each new connection, after the AfterConnect hook of cfg.
func AfterConnect(cfg *pgxpool.Config, hook func(context.Context, *pgx.Conn) error) {
	cfg.AfterConnect = chain(cfg.AfterConnect, hook)
}

func chain[T any](first, second func(context.Context, T) error) func(context.Context, T) error {
	if first == nil {
		return second
	}
	return func(ctx context.Context, v T) error {
		if err := first(ctx, v); err != nil {
			return err
		}
		return second(ctx, v)
	}
}

// PrepareHook returns the hook that a pool of cfg runs before it hands out a connection, or nil.
func PrepareHook(cfg *pgxpool.Config) func(context.Context, *pgx.Conn) (bool, error) {
	//lint:ignore SA1019 Applications still set it, and pgx ignores it once PrepareConn is set.
	before := cfg.BeforeAcquire
	if cfg.PrepareConn != nil || before == nil {
		return cfg.PrepareConn
	}
	return func(ctx context.Context, conn *pgx.Conn) (bool, error) { return before(ctx, conn), nil }
}
