package apptest

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// ConnCount counts the connections made from one pool's settings.
type ConnCount struct {
	mu         sync.Mutex
	open, peak int
}

// Add changes the count by n, and returns the current and the highest count.
func (c *ConnCount) Add(n int) (open, peak int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open += n
	c.peak = max(c.peak, c.open)
	return c.open, c.peak
}

// CountConns returns a new pool with the settings of pool, and a counter of the connections made from those settings.
func CountConns(t *testing.T, pool *pgxpool.Pool) (*pgxpool.Pool, *ConnCount) {
	cfg, c := pool.Config(), new(ConnCount)
	cfg.MaxConnIdleTime = 2 * time.Second // longer than the polling intervals
	cfg.AfterConnect = func(context.Context, *pgx.Conn) error { c.Add(1); return nil }
	cfg.BeforeClose = func(*pgx.Conn) { c.Add(-1) }
	return livetest.Connect(t, cfg), c
}
