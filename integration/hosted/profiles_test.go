package hosted

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
)

// On Neon, a background worker confirms each commit. It is a sender of the write-ahead log, but has no session.
func TestNeon(t *testing.T) {
	t.Parallel()
	h := newHost(t, map[string]string{"neon.timeline_id": "imitated"})
	proposer := h.own(h.server.Standby(t.Context(), pgserver.Options{Settings: map[string]string{"cluster_name": "walproposer"}}))
	livetest.Until(t, h.admin, "the standby streams", "SELECT bool_or(application_name = 'walproposer' AND state = 'streaming') FROM pg_stat_replication")
	h.requireStandbys("walproposer")
	arguments := livetest.QueryValue[string](t, h.admin, "SELECT pg_get_function_arguments('pg_stat_get_activity'::regproc)")
	h.exec(`ALTER FUNCTION pg_stat_get_activity RENAME TO all_activity;
CREATE FUNCTION pg_catalog.pg_stat_get_activity(` + arguments + `) RETURNS SETOF record LANGUAGE sql
    AS $$SELECT * FROM all_activity($1) a WHERE a.application_name IS DISTINCT FROM 'walproposer'$$`)
	h.run("migrate")
	h.wantOK() // no work shows yet that commits succeed

	c := h.startCheckout(0)
	c.exercise(c.pool)
	if out := h.wantOK(); strings.Contains(out, "standby") {
		t.Errorf("status mentions a standby:\n%s", out)
	}
	t.Run("blocker", func(t *testing.T) { h.wantBlockerNamed(t, c.app, c.pool) })

	defer h.requireStandbys("")
	livetest.Check(t, proposer.Kill())
	h.await("status", "CRITICAL: Commits wait for a standby")
}

func TestAurora(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	for _, name := range []string{"pg_last_wal_receive_lsn", "pg_last_wal_replay_lsn", "pg_last_xact_replay_timestamp"} {
		livetest.Refuse(t, h.admin, name, "0A000")
	}
	for _, name := range []string{"pg_current_wal_lsn", "pg_walfile_name"} {
		livetest.Refuse(t, h.admin, name, "55000")
	}
	h.run("migrate")
	h.run("epoch new --no-erasures")
	c := h.startCheckout(0)
	standby := h.standby()
	reader := h.connect(h.url(standby), 2)
	c.exercise(reader)
	h.wantOK("The server refuses pg_current_wal_lsn, pg_last_wal_receive_lsn")

	replay := h.connect(standby.URL(), 1)
	livetest.Exec(t, replay, "SELECT pg_wal_replay_pause()")
	livetest.Until(t, replay, "replay pauses", "SELECT pg_get_wal_replay_pause_state() = 'paused'")
	token := c.submit()
	for _, view := range views {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if row, err := view.Get(ctx, reader, "all", projection.AtLeast(token)); err == nil {
			t.Errorf("%s has %d of %d orders on a reader that is behind", view.Name, row.Orders, c.orders)
		}
		cancel()
	}
	livetest.Exec(t, replay, "SELECT pg_wal_replay_resume()")
	c.read(reader, token)

	h.run("projection pause orders --reason test")
	tx, err := reader.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = views[0].Get(t.Context(), tx, "all", projection.AtLeast(c.submit()), projection.Within(livetest.Timeout))
	apptest.WantError(t, err, "paused", "this standby hides its lag")
	livetest.Exec(t, tx, "SELECT 'the transaction is usable'")
}

func TestSupabase(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	h.exec(`ALTER ROLE owner CONNECTION LIMIT 15;
CREATE ROLE anon;
ALTER DEFAULT PRIVILEGES FOR ROLE owner IN SCHEMA public GRANT ALL ON TABLES TO anon`)
	h.run("migrate")
	c := h.startCheckout(6)
	c.exercise(c.pool)
	h.wantOK()
	const exposed = `
SELECT oid::regclass::text FROM pg_class WHERE relowner = 'owner'::regrole AND relkind IN ('r', 'p', 'v')
   AND has_schema_privilege('anon', relnamespace, 'USAGE') AND has_table_privilege('anon', oid, 'SELECT')`
	if tables := livetest.QueryColumn[string](t, h.admin, exposed); len(tables) > 0 {
		t.Errorf("anon reads %q", tables)
	}
}

func TestOverriddenSettingsRaiseNothing(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	h.exec(`ALTER ROLE owner SET synchronous_commit = local;
ALTER ROLE owner SET default_transaction_read_only = off;
ALTER DATABASE postgres SET default_transaction_read_only = on`)
	h.requireStandbys("gone")
	app, pool := h.startShop(apptest.FewConns)
	apptest.PlaceOrder(t, app, "1")
	h.await("status --database "+h.server.URL(), "OK", "No commit waits for a standby")
	t.Run("blocker", func(t *testing.T) { h.wantBlockerNamed(t, app, pool) })
}
