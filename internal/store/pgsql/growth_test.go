package pgsql_test

import (
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func patientPool(t *testing.T, patience time.Duration) *pgxpool.Pool {
	return pgtest.Empty(t, pgtest.WithPoolConfig(func(cfg *pgxpool.Config) { pgsql.DeferGrowth(cfg, patience) }))
}

func TestDeferredGrowthServesABurstWithOneConnection(t *testing.T) {
	t.Parallel()
	pool := patientPool(t, time.Hour)
	var callers sync.WaitGroup
	for range 10 {
		callers.Go(func() {
			if err := pool.Ping(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	if n := pool.Stat().NewConnsCount(); n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
}

func TestDeferredGrowthPassesAHeldConnection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		patience time.Duration
		callers  int
	}{"after a long wait": {time.Millisecond, 1}, "for many callers": {time.Hour, 60}} {
		t.Run(name, func(t *testing.T) {
			pool := patientPool(t, c.patience)
			held, err := pool.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer held.Release()
			results := make(chan error, c.callers)
			for range c.callers {
				go func() { results <- pool.Ping(t.Context()) }()
			}
			livetest.Eventually(t, "every caller is served", func() bool { return len(results) == c.callers })
			for range c.callers {
				if err := <-results; err != nil {
					t.Error(err)
				}
			}
		})
	}
}
