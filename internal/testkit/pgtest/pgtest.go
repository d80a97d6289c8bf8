// Package pgtest implements package postgrestest, whose documentation applies, without importing a container library.
// The tests of this module use it, because a user's `go mod tidy` downloads every module that they import.
package pgtest

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	// setupTimeout limits finding or starting a server and creating the database, including any wait for another
	// process to create the template.
	setupTimeout = 5 * time.Minute
	// cleanupTimeout limits dropping the database.
	cleanupTimeout = time.Minute
	// releaseTimeout is how long connections may remain acquired after the test.
	releaseTimeout = 10 * time.Second

	defaultMaxConns = 16
	shortCacheTime  = 200 * time.Millisecond
)

// Option configures [New] and [Empty].
type Option func(*config)

type config struct {
	migrate     postgres.MigrateConfig
	maxConns    int32
	changePool  func(*pgxpool.Config)
	shortCaches bool
}

// WithMigrate sets the migration configuration, for example to use another schema. The default is the zero value.
// [Empty] ignores this option.
func WithMigrate(m postgres.MigrateConfig) Option { return func(c *config) { c.migrate = m } }

// WithMaxConns sets the size of the pool. The default is 16. A server that this package starts accepts 300 connections
// in total.
func WithMaxConns(n int) Option { return func(c *config) { c.maxConns = int32(n) } }

// WithPoolConfig calls change on the pool's configuration, after all other options have been applied.
func WithPoolConfig(change func(*pgxpool.Config)) Option {
	return func(c *config) { c.changePool = change }
}

// WithShortCaches makes every process that uses the database cache tenants and keys only briefly. Moves, suspensions
// and erasures then wait less for those caches. The test role must be a superuser.
func WithShortCaches() Option { return func(c *config) { c.shortCaches = true } }

// New returns a pool on a new database with all migrations applied. The pool is closed and the database dropped when
// the test ends. If setup fails, New calls t.Fatalf.
func New(t testing.TB, opts ...Option) *pgxpool.Pool {
	t.Helper()
	return Open(t, startContainer, true, opts)
}

// Empty is like [New], but applies no migrations. Use it to test migrations.
func Empty(t testing.TB, opts ...Option) *pgxpool.Pool {
	t.Helper()
	return Open(t, startContainer, false, opts)
}

// URL returns the connection URL of a pool's database, including the password. Use it to start programs or open other
// pools, and stop or close them before the test ends.
func URL(pool *pgxpool.Pool) string { return pool.Config().ConnString() }

// Open is [New] if migrated is set, and [Empty] otherwise. It calls container if the process has no server yet and
// finds no other.
func Open(t testing.TB, container func(context.Context) (pgserver.Handle, error), migrated bool, opts []Option) *pgxpool.Pool {
	t.Helper()
	return sharedServer.open(t, sources(container), migrated, opts)
}

func (s *server) open(t testing.TB, sources []pgserver.Source, migrated bool, opts []Option) *pgxpool.Pool {
	t.Helper()
	cfg := config{maxConns: defaultMaxConns}
	for _, o := range opts {
		o(&cfg)
	}
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	adminURL, description, err := s.url(ctx, sources)
	if err != nil {
		t.Fatalf("postgrestest: %v", err)
	}
	if description != "" {
		t.Log(description) // once per process
	}
	db, err := createDatabase(ctx, adminURL, s.owner, migrated, cfg.migrate)
	if err != nil {
		t.Fatalf("postgrestest: %v", err)
	}
	pool, err := db.connect(ctx, cfg)
	if err == nil && cfg.shortCaches {
		err = db.shortenCaches(ctx) // the pool has no connection yet
	}
	if err == nil && migrated {
		err = renewEpoch(ctx, pool, cfg.migrate.Schema)
	}
	t.Cleanup(func() {
		if pool != nil && !closeWithin(pool, releaseTimeout) {
			t.Errorf("postgrestest: %d connections of the pool were not released within %s after the test", pool.Stat().AcquiredConns(), releaseTimeout)
		}
		// t.Context is already cancelled during cleanup.
		ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		if err := db.drop(ctx); err != nil {
			t.Errorf("postgrestest: drop database %s: %v", db.name, err)
		}
	})
	if err != nil {
		t.Fatalf("postgrestest: open database %s: %v", db.name, err)
	}
	return pool
}

// closeWithin closes pool and reports whether that finished within timeout. Pool.Close waits for acquired connections,
// so a leaked one would otherwise hang the test.
func closeWithin(pool *pgxpool.Pool, timeout time.Duration) bool {
	done := make(chan struct{})
	go func() {
		pool.Close()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-time.After(timeout):
		return false
	}
}
