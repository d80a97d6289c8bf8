package postgrestest

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/pgcontainer"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// Option configures [New] and [Empty].
type Option func(*config)

type config struct{ options []pgtest.Option }

func wrap(o pgtest.Option) Option { return func(c *config) { c.options = append(c.options, o) } }

// WithMigrate sets the migration configuration, for example to use another schema. The default is the zero value.
// [Empty] ignores this option.
func WithMigrate(m postgres.MigrateConfig) Option { return wrap(pgtest.WithMigrate(m)) }

// WithMaxConns sets the size of the pool. The default is 16. A server that this package starts accepts 300 connections
// in total.
func WithMaxConns(n int) Option { return wrap(pgtest.WithMaxConns(n)) }

// WithPoolConfig calls change on the pool's configuration, after all other options have been applied.
func WithPoolConfig(change func(*pgxpool.Config)) Option { return wrap(pgtest.WithPoolConfig(change)) }

// New returns a pool on a new database with all migrations applied. The pool is closed and the database dropped when
// the test ends. If setup fails, New calls t.Fatalf.
func New(t testing.TB, opts ...Option) *pgxpool.Pool {
	t.Helper()
	return open(t, true, opts)
}

// Empty is like [New], but applies no migrations. Use it to test migrations.
func Empty(t testing.TB, opts ...Option) *pgxpool.Pool {
	t.Helper()
	return open(t, false, opts)
}

// URL returns the connection URL of a pool's database, including the password. Use it to start programs or open other
// pools, and stop or close them before the test ends.
func URL(pool *pgxpool.Pool) string { return pgtest.URL(pool) }

func open(t testing.TB, migrated bool, opts []Option) *pgxpool.Pool {
	t.Helper()
	var cfg config
	for _, o := range opts {
		o(&cfg)
	}
	return pgtest.Open(t, pgcontainer.Run, migrated, cfg.options)
}
