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
)

func TestProbeRunsThePoolsHooks(t *testing.T) {
	t.Parallel()
	owner := pgtest.Empty(t)
	cfg := owner.Config()
	var opened, closed atomic.Int32
	cfg.AfterConnect = func(context.Context, *pgx.Conn) error {
		opened.Add(1)
		return nil
	}
	cfg.BeforeClose = func(*pgx.Conn) { closed.Add(1) }
	var watchdog pgsql.Watchdog
	watchdog.Limit(time.Second)
	watchdog.Watch(cfg)
	pool := livetest.Connect(t, cfg)

	ended := make(chan error, 1)
	livetest.Check(t, pgx.BeginFunc(t.Context(), owner, func(held pgx.Tx) error {
		livetest.Exec(t, held, "SELECT pg_advisory_xact_lock(1)")
		go func() {
			_, err := pool.Exec(t.Context(), "SELECT pg_advisory_xact_lock(1)")
			ended <- err
		}()
		livetest.Eventually(t, "the hooks see a probe open and close", func() bool { return opened.Load() > 1 && closed.Load() > 0 })
		return nil
	}))
	livetest.Check(t, <-ended)
}
