package console

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
)

const (
	maxConns         = 3
	statementTimeout = 5 * time.Second
	connectTimeout   = 5 * time.Second
	idleConnTime     = 30 * time.Second
)

// database holds the console's connections. They are separate from the App's, so neither can starve the other.
type database struct {
	app   appview.App
	name  string // of the database
	shard string

	latency pgsql.Latency

	lock    chan struct{} // guards the fields below; a channel, so that waiting can be cancelled
	pool    *pgxpool.Pool
	pooler  bool
	checked bool // the store behind pool is usable
	closed  bool
}

func newDatabase(app appview.App, shard string) *database {
	return &database{app: app, shard: shard, name: app.Pool.Config().ConnConfig.Database, lock: make(chan struct{}, 1)}
}

// errHeldUp comes with a pool whose store could not be checked, because of a lock, a missing standby or a slow server.
var errHeldUp = errors.New("console: the store is held up")

// open connects on first use. After a failure, the next call tries again.
func (d *database) open(ctx context.Context, monitor *overview.Monitor) (_ *pgxpool.Pool, err error) {
	select {
	case d.lock <- struct{}{}:
		defer func() { <-d.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if d.closed {
		return nil, errors.New("console: closed")
	}
	if d.pool == nil {
		err = d.connect(ctx)
	}
	if err != nil || d.checked {
		return d.pool, err
	}
	interrupted := monitor.Guard(ctx, d.pool, d.app.Schema, func(ctx context.Context) { err = d.check(ctx) })
	if interrupted || ctx.Err() == nil && pgsql.Is(err, pgsql.QueryCanceled) { // the statement timeout can come before Guard has seen the lock
		return d.pool, errHeldUp
	}
	if err != nil {
		d.pool.Close()
		d.pool = nil
	}
	d.checked = err == nil
	return d.pool, err
}

func (d *database) connect(ctx context.Context) (err error) {
	cfg := d.app.Pool.Config()
	cfg.MaxConns = maxConns
	if cfg.ConnConfig.ConnectTimeout == 0 {
		cfg.ConnConfig.ConnectTimeout = connectTimeout
	}
	pgsql.CloseIdle(cfg, idleConnTime)
	d.latency.Watch(cfg)
	pooler := d.app.Pooler
	if !pooler && !d.app.SessionPooler {
		if pooler, err = postgres.AdaptToPooler(ctx, cfg); err != nil {
			return err
		}
	}
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		c.RuntimeParams["application_name"] = "daybook-console"
		if !pooler && !d.app.SessionPooler { // a pooler rejects these; there, pgx cancels the statement when the request times out
			c.RuntimeParams["statement_timeout"] = statementTimeout.String()
			c.RuntimeParams["jit"] = "off" // compiling takes longer than any page
		}
	})
	if d.app.SessionPooler {
		pgsql.AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, "SELECT set_config('statement_timeout', $1, false), set_config('jit', 'off', false)", statementTimeout.String())
			return err
		})
	}
	d.pooler = pooler
	d.pool, err = pgsql.NewPool(ctx, cfg)
	return err
}

// check opens the store, which checks the schema version, the epoch and that the server is a primary.
func (d *database) check(ctx context.Context) error {
	store, err := pgstore.New(ctx, d.pool, pgstore.Config{
		Schema: d.app.Schema, MaxConns: 1, TransactionPooler: d.pooler, SessionPooler: d.app.SessionPooler, Logger: d.app.Logger,
	})
	if err != nil {
		return err
	}
	store.Close()
	return placement.Expect(ctx, d.pool, d.app.Schema, d.shard)
}

func (d *database) close() {
	d.lock <- struct{}{}
	defer func() { <-d.lock }()
	d.closed = true
	if d.pool != nil {
		d.pool.Close()
	}
}
