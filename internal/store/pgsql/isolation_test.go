package pgsql_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestReadCommitted(t *testing.T) {
	t.Parallel()
	cfg := pgtest.Empty(t).Config()
	cfg.MaxConns = 1
	cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
	want := func(name string, db pgsql.DB, level string) {
		t.Helper()
		if got := livetest.QueryValue[string](t, db, "SELECT current_setting('transaction_isolation')"); got != level {
			t.Errorf("%s: got %s, want %s", name, got, level)
		}
	}

	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
	} {
		cfg.ConnConfig.DefaultQueryExecMode = mode
		application := livetest.Connect(t, cfg.Copy())
		want(mode.String()+": pool", pgsql.ReadCommitted(application), "read committed")
		conn, err := application.Acquire(t.Context())
		livetest.Check(t, err)
		want(mode.String()+": connection", pgsql.ReadCommitted(conn), "read committed")
		want(mode.String()+": next statement", conn, "serializable")
		tx, err := conn.Begin(t.Context())
		livetest.Check(t, err)
		want(mode.String()+": caller's transaction", pgsql.ReadCommitted(tx), "serializable")
		want(mode.String()+": connection in a transaction", pgsql.ReadCommitted(conn), "serializable")
		livetest.Check(t, tx.Rollback(t.Context()))
		conn.Release()
	}

	own, err := pgsql.NewPool(t.Context(), cfg)
	livetest.Check(t, err)
	defer own.Close()
	want("own pool before its first connection", pgsql.ReadCommitted(own), "read committed")
	conn, err := own.Acquire(t.Context())
	livetest.Check(t, err)
	defer conn.Release()
	want("own connection", conn, "read committed")
	if pgsql.ReadCommitted(own) != pgsql.DB(own) || pgsql.ReadCommitted(conn) != pgsql.DB(conn) {
		t.Error("a direct connection of an own pool sends one more statement")
	}
}
