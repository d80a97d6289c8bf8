//go:build unix

package pgbouncer

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestStatusNamesTheHolderOfALock(t *testing.T) {
	url := serve(t)
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	pool := livetest.Connect(t, cfg)
	check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	tables := livetest.QueryColumn[string](t, pool, "SELECT 'daybook.' || tablename FROM pg_tables WHERE schemaname = 'daybook'")
	tx, err := pool.Begin(t.Context())
	check(t, err)
	defer tx.Rollback(context.Background())
	livetest.Exec(t, tx, "LOCK "+strings.Join(tables, ", "))

	r, err := overview.Read(t.Context(), pool, "")
	check(t, err)
	if pid := livetest.QueryValue[int](t, tx, "SELECT pg_backend_pid()"); len(r.Problems) != 1 || len(r.Locks) != 1 || r.Locks[0].Holder.PID != pid {
		t.Errorf("got %+v, want one line about process %d", r.Problems, pid)
	}
	livetest.Until(t, tx, "no statement still waits", `
SELECT NOT EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database WHERE d.datname = current_database() AND NOT granted)`)
	check(t, tx.Rollback(t.Context()))
	checkNoLeaks(t, url)
}
