package tenants

import (
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestFailoverHoldsFewerTenantsThanARecovery(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	server, primary := livetest.Server(t)
	clone := func(settings map[string]string) *pgxpool.Pool {
		standby, err := server.Standby(ctx, pgserver.Options{Settings: settings})
		livetest.Check(t, err)
		t.Cleanup(func() { livetest.Check(t, standby.Close()) })
		cfg, err := pgxpool.ParseConfig(standby.URL())
		livetest.Check(t, err)
		return livetest.Connect(t, cfg)
	}
	wantHeld := func(pool *pgxpool.Pool, want ...string) {
		t.Helper()
		livetest.Until(t, pool, "the server is promoted", `SELECT NOT pg_is_in_recovery()`)
		livetest.Exec(t, pool, `SELECT daybook.ensure_timeline()`)
		if got := livetest.QueryColumn[string](t, pool, `SELECT name FROM daybook.tenants WHERE fence = 'held' ORDER BY 1`); !slices.Equal(got, want) {
			t.Errorf("got the held tenants %q, want %q", got, want)
		}
	}
	s := shardsNew(t, shardsPools{"s1": primary}, shardsOrders)
	livetest.Check(t, errors.Join(s.Migrate(ctx), s.Add(ctx, "moving", "s1"), s.Add(ctx, "staying", "s1")))

	standby := clone(nil)
	livetest.Exec(t, primary, `INSERT INTO daybook.tenant_moves (tenant) VALUES ('moving'); UPDATE daybook.tenant_moves m SET mover = `+tenantsql.NextNumberSQL)
	livetest.Until(t, standby, "the standby has replayed the move", `SELECT count(*) = 1 FROM daybook.tenant_moves`)
	livetest.Exec(t, standby, `SELECT pg_promote()`)
	wantHeld(standby, "moving")

	recovered := clone(map[string]string{"recovery_target": "immediate", "recovery_target_action": "promote"})
	wantHeld(recovered, "moving", "staying")
	shardsWantOn(t, shardsNew(t, shardsPools{"s1": recovered}, shardsOrders), "staying", recovered)
}
