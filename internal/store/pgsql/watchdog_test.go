package pgsql_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A secret store may hand out a new role for each connection, so the probe cannot see the activity of older ones.
func TestWatchdogSparesTheStatementsOfARotatedRole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = 1500 * time.Millisecond
	owner := pgtest.New(t)
	next := livetest.RuntimeRole(t, owner, "").Config().ConnConfig
	cfg := livetest.RuntimeRole(t, owner, "").Config()
	var connections atomic.Int32
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if connections.Add(1) > 1 {
			c.User, c.Password = next.User, next.Password
		}
		return nil
	}
	var watchdog pgsql.Watchdog
	watchdog.Limit(lease)
	watchdog.Watch(cfg)
	pool := livetest.Connect(t, cfg)

	// The statement waits for this lock until the watchdog has probed more often than it needs to end a connection.
	ended := make(chan error, 1)
	livetest.Check(t, pgx.BeginFunc(t.Context(), owner, func(held pgx.Tx) error {
		livetest.Exec(t, held, "SELECT pg_advisory_xact_lock(1)")
		go func() {
			_, err := pool.Exec(t.Context(), "SELECT pg_advisory_xact_lock(1)")
			ended <- err
		}()
		livetest.Eventually(t, "three probes", func() bool { return connections.Load() > 3 || len(ended) > 0 })
		return nil
	}))
	livetest.Check(t, <-ended)
}
