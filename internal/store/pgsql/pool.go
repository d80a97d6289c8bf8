package pgsql

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
)

// readOnlyLifetime is how long a read-only connection is reused. Such connections are not refused, because an
// application that only reads may have no others.
const readOnlyLifetime = time.Second

// openedKey is the key of a connection's opening time in its custom data.
const openedKey = "daybook.opened"

// NewPool opens a pool that recovers from a failover. It replaces all connections when the server rejects a write as
// read-only, and any read-only connection after a second. Its connections have [FailCancelledWaits], and a
// [Watchdog] of their own unless one watches cfg. The hooks of cfg stay in effect.
func NewPool(ctx context.Context, cfg *pgxpool.Config) (*pgxpool.Pool, error) {
	own := cfg.Copy()
	new(Watchdog).Watch(own)
	FailCancelledWaits(own)
	direct := defaultToReadCommitted(own)
	var opened atomic.Pointer[pgxpool.Pool] // MinConns connects before NewWithConfig returns
	Configure(own, func(c *pgx.ConnConfig) {
		next := c.OnPgError
		c.OnPgError = func(conn *pgconn.PgConn, err *pgconn.PgError) bool {
			if pool := opened.Load(); pool != nil {
				ResetIfReadOnly(pool, err)
			}
			return next == nil || next(conn, err)
		}
	})
	AfterConnect(own, func(_ context.Context, conn *pgx.Conn) error {
		conn.PgConn().CustomData()[openedKey] = time.Now()
		yieldToLimit(conn.PgConn(), opened.Load())
		resetWhenSilent(conn.PgConn(), func() {
			if pool := opened.Load(); pool != nil {
				pool.Reset()
			}
		})
		return nil
	})
	prepare := PrepareHook(own)
	own.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		if at, _ := conn.PgConn().CustomData()[openedKey].(time.Time); ReadOnly(conn) && time.Since(at) > readOnlyLifetime {
			return false, nil
		}
		if prepare == nil {
			return true, nil
		}
		return prepare(ctx, conn)
	}
	pool, err := pgxpool.NewWithConfig(ctx, own)
	if err != nil {
		return nil, err
	}
	opened.Store(pool)
	rememberDefault(pool, direct)
	return pool, nil
}

// CloseIdle makes a pool close connections that were unused for limit, at the latest after twice that time.
//
// Each health check of pgxpool reverses the order of idle connections. If checks came more often than the limit, a single
// poller would alternate between two connections and keep both open.
func CloseIdle(cfg *pgxpool.Config, limit time.Duration) {
	cfg.MinConns, cfg.MinIdleConns = 0, 0
	if cfg.MaxConnIdleTime > 0 {
		limit = min(limit, cfg.MaxConnIdleTime)
	}
	cfg.MaxConnIdleTime, cfg.HealthCheckPeriod = limit, limit
}

// WithConn calls f with a dedicated connection. A temporary pool opens and closes it, so every hook of cfg runs.
func WithConn(ctx context.Context, cfg *pgxpool.Config, f func(*pgx.Conn) error) error {
	cfg = cfg.Copy()
	cfg.MaxConns, cfg.MinConns, cfg.MinIdleConns = 1, 0, 0
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	return pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { return f(conn.Conn()) })
}

// InterruptAtOnce is pgx's default for BuildContextWatcherHandler: the end of a context interrupts the socket.
func InterruptAtOnce(conn *pgconn.PgConn) ctxwatch.Handler {
	return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn()}
}

// ReadOnly reports whether the server has announced that conn is read-only. It sends nothing.
func ReadOnly(conn *pgx.Conn) bool {
	status := conn.PgConn().ParameterStatus
	return status("default_transaction_read_only") == "on" || status("in_hot_standby") == "on"
}

// ResetIfReadOnly replaces the connections of pool if err says that the server is read-only. Connections in use are
// closed when they are released.
func ResetIfReadOnly(pool *pgxpool.Pool, err error) {
	if Is(err, ReadOnlyTransaction) {
		pool.Reset()
	}
}

// Configure applies change to the configuration of each new connection, after the BeforeConnect hook of cfg.
func Configure(cfg *pgxpool.Config, change func(*pgx.ConnConfig)) {
	cfg.BeforeConnect = chain(cfg.BeforeConnect, func(_ context.Context, c *pgx.ConnConfig) error {
		change(c)
		return nil
	})
}

// AfterConnect runs hook on each new connection, after the AfterConnect hook of cfg.
//
// If hook fails, as it does when the pool is closed meanwhile, pgxpool closes the connection without calling BeforeClose.
// AfterConnect calls it instead, because the hook of cfg has already seen the connection.
func AfterConnect(cfg *pgxpool.Config, hook func(context.Context, *pgx.Conn) error) {
	paired, beforeClose := cfg.AfterConnect != nil, cfg.BeforeClose
	cfg.AfterConnect = chain(cfg.AfterConnect, func(ctx context.Context, conn *pgx.Conn) error {
		err := hook(ctx, conn)
		if err != nil && paired && beforeClose != nil {
			beforeClose(conn)
		}
		return err
	})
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
