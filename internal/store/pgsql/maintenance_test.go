package pgsql_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestSettingsUnderTheRolesLimits(t *testing.T) {
	t.Parallel()
	owner := pgtest.Empty(t)
	alter := "ALTER ROLE CURRENT_USER IN DATABASE " + pgsql.Quote(owner.Config().ConnConfig.Database) + " SET "
	livetest.Exec(t, owner, alter+"statement_timeout = '50s'; "+alter+"idle_in_transaction_session_timeout = '2h'; "+
		alter+"default_transaction_isolation = serializable")
	cfg := owner.Config()
	cfg.MaxConns = 1
	cfg.ConnConfig.RuntimeParams["lock_timeout"] = "40s"

	application := livetest.Connect(t, cfg.Copy())
	own, err := pgsql.NewPool(t.Context(), cfg)
	livetest.Check(t, err)
	defer own.Close()
	tool := cfg.Copy()
	pgsql.RaiseTimeouts(tool)

	for _, c := range []struct {
		name string
		db   pgsql.DB
		want string
	}{
		{"maintenance", pgsql.Maintenance(application), "0, 0, 1min, read committed"},
		{"the application afterwards", application, "50s, 40s, 2h, serializable"},
		{"an own pool", own, "50s, 40s, 2h, read committed"},
		{"a tool", livetest.Connect(t, tool), "1min, 40s, 2h, read committed"},
	} {
		got := livetest.QueryValue[string](t, c.db, `SELECT concat_ws(', ', current_setting('statement_timeout'), current_setting('lock_timeout'),
			current_setting('idle_in_transaction_session_timeout'), current_setting('transaction_isolation'))`)
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFailedMaintenanceKeepsItsConnection(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t, pgtest.WithMaxConns(1))
	db := pgsql.Maintenance(pool)
	backend := livetest.QueryValue[int](t, db, "SELECT pg_backend_pid()")
	for _, sql := range []string{"SELECT 1 / (random() * 0)", "SELECT FROM missing"} {
		if _, err := db.Exec(t.Context(), sql); err == nil {
			t.Errorf("%s succeeded", sql)
		}
	}
	if got := livetest.QueryValue[int](t, db, "SELECT pg_backend_pid()"); got != backend {
		t.Errorf("got backend %d, want %d", got, backend)
	}

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	rows, _ := db.Query(cancelled, "SELECT 1")
	if _, err := pgx.CollectRows(rows, pgx.RowTo[int]); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the context", err)
	}
}
