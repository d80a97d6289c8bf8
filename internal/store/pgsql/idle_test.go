package pgsql_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestPollingKeepsOneConnectionAfterABurst(t *testing.T) {
	t.Parallel()
	cfg := pgtest.Empty(t).Config()
	cfg.MaxConns, cfg.HealthCheckPeriod = 2, 50*time.Millisecond
	pgsql.CloseIdle(cfg, 300*time.Millisecond)
	pool := livetest.Connect(t, cfg)
	livetest.Check(t, pool.AcquireFunc(t.Context(), func(*pgxpool.Conn) error { return pool.Ping(t.Context()) }))
	livetest.Eventually(t, "the second connection closes", func() bool {
		livetest.Check(t, pool.Ping(t.Context()))
		return pool.Stat().TotalConns() == 1
	})
}
