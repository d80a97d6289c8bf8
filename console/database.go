package console

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/appview"
	"github.com/daybook-go/daybook/internal/pgsql"
)

const (
	poolConns        = 2
	storeConns       = 1
	statementTimeout = 5 * time.Second
	connectTimeout   = 5 * time.Second
	idleConnTime     = 30 * time.Second
)

// database holds the console's connections. They are separate from the App's, so neither can starve the other.
type database struct {
	app  appview.App
	name string // of the database

	lock   chan struct{} // guards the fields below; a context can give up on it
	pool   *pgxpool.Pool
	store  *postgres.Store
	closed bool
}

func newDatabase(app appview.App) *database {
	return &database{app: app, name: app.Pool.Config().ConnConfig.Database, lock: make(chan struct{}, 1)}
}

// open connects on first use. After a failure, the next call tries again.
func (d *database) open(ctx context.Context) (_ *pgxpool.Pool, _ *postgres.Store, err error) {
	select {
	case d.lock <- struct{}{}:
		defer func() { <-d.lock }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	if d.closed {
		return nil, nil, errors.New("console: closed")
	}
	if d.pool == nil {
		err = d.connect(ctx)
	}
	return d.pool, d.store, err
}

func (d *database) connect(ctx context.Context) (err error) {
	cfg := d.app.Pool.Config()
	cfg.MaxConns = poolConns
	if cfg.ConnConfig.ConnectTimeout == 0 {
		cfg.ConnConfig.ConnectTimeout = connectTimeout
	}
	pgsql.CloseIdle(cfg, idleConnTime)
	pooler := d.app.Pooler
	if !pooler {
		if pooler, err = postgres.AdaptToPooler(ctx, cfg); err != nil {
			return err
		}
	}
	pgsql.Configure(cfg, func(c *pgx.ConnConfig) {
		c.RuntimeParams["application_name"] = "daybook-console"
		if !pooler { // a pooler rejects these; there, pgx cancels the statement when the request times out
			c.RuntimeParams["statement_timeout"] = statementTimeout.String()
			c.RuntimeParams["jit"] = "off" // compiling takes longer than any page
		}
	})
	pool, err := pgsql.NewPool(ctx, cfg)
	if err != nil {
		return err
	}
	store, err := postgres.New(ctx, pool, postgres.Config{Schema: d.app.Schema, MaxConns: storeConns, TransactionPooler: pooler, Logger: d.app.Logger})
	if err != nil {
		pool.Close()
		return err
	}
	d.pool, d.store = pool, store
	return nil
}

func (d *database) close() {
	d.lock <- struct{}{}
	defer func() { <-d.lock }()
	d.closed = true
	if d.pool != nil {
		d.store.Close()
		d.pool.Close()
	}
}
