package tenants

import (
	"context"
	"log/slog"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type shardsPools = map[string]*pgxpool.Pool

func shardsOrders(app *daybook.App) { apptest.RegisterOrders(app) }

func shardsNew(t *testing.T, pools shardsPools, register func(*daybook.App)) *daybook.Shards {
	s := daybook.NewShards(pools, daybook.Config{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}, register)
	t.Cleanup(s.Close)
	return s
}

func shardsPlace(ctx context.Context, s *daybook.Shards, tenant, id string) error {
	_, err := s.Send(daybook.WithTenant(ctx, tenant), id, apptest.Place{Cents: 500})
	return err
}

func shardsWantOn(t *testing.T, s *daybook.Shards, tenant string, want *pgxpool.Pool) {
	t.Helper()
	if _, pool, err := s.For(daybook.WithTenant(t.Context(), tenant)); err != nil || pool != want {
		t.Errorf("tenant %s is not on the expected shard (error %v)", tenant, err)
	}
}

// The subtests run in order, on the same databases.
func TestShardsDirectory(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	p1, p2, p3 := newDatabase(t), newDatabase(t), newDatabase(t)
	single := apptest.NewWithTenants(t, p2, shardsOrders)
	livetest.Check(t, single.Migrate(ctx))
	apptest.AddTenant(t, single, "old")
	s := shardsNew(t, shardsPools{"s1": p1, "s2": p2}, shardsOrders)
	apptest.WantError(t, shardsPlace(ctx, s, "old", "1"), `shard "s1"`, "Shards.Migrate")
	livetest.Check(t, s.Migrate(ctx))
	livetest.Check(t, s.Add(ctx, "acme", "s1"))

	t.Run("a store with tenants becomes the first shard", func(t *testing.T) {
		shardsWantOn(t, s, "old", p2)
		shardsWantOn(t, s, "acme", p1)
		apptest.WantError(t, s.Add(ctx, "old", "s1"), `is placed on shard "s2"`)
	})
	t.Run("only active tenants are served", func(t *testing.T) {
		wantIs(t, shardsPlace(ctx, s, "", "1"), eventstore.ErrNoTenant)
		wantIs(t, shardsPlace(ctx, s, "nobody", "1"), eventstore.ErrUnknownTenant)
		wantIs(t, shardsPlace(ctx, s, "a\x00/b", "1"), eventstore.ErrUnknownTenant)
		livetest.Check(t, single.Tenants().Suspend(ctx, "old", "test", "unpaid"))
		_, _, err := s.For(daybook.WithTenant(ctx, "old"))
		wantIs(t, err, eventstore.ErrTenantSuspended)
		app, err := s.Locate(ctx, "old")
		livetest.Check(t, err)
		livetest.Check(t, app.Tenants().Resume(ctx, "old", "test", "paid"))
		livetest.Check(t, shardsPlace(ctx, s, "old", "1"))
	})
	t.Run("a tenant is added to one shard", func(t *testing.T) {
		livetest.Check(t, s.Add(ctx, "acme", "s1"))
		apptest.WantError(t, s.Add(ctx, "new", "s9"), `"s9" is not one of ["s1" "s2"]`)
		apptest.WantError(t, single.Tenants().Add(ctx, "acme"), "Shards.Add")
		for _, tenant := range []string{"r1", "r2", "r3", "r4"} {
			var wg sync.WaitGroup
			var first, second error
			wg.Go(func() { first = s.Add(ctx, tenant, "s1") })
			wg.Go(func() { second = s.Add(ctx, tenant, "s2") })
			if wg.Wait(); (first == nil) == (second == nil) {
				t.Errorf("adding %s to two shards returned %v and %v", tenant, first, second)
			}
		}
	})
	t.Run("an interrupted Add is completed on its shard", func(t *testing.T) {
		livetest.Exec(t, p2, `INSERT INTO daybook.placements VALUES ('half', 's1')`)
		wantIs(t, shardsPlace(ctx, s, "half", "1"), eventstore.ErrUnknownTenant)
		apptest.WantError(t, s.Add(ctx, "half", "s2"), `is placed on shard "s1"`)
		livetest.Check(t, s.Add(ctx, "half", "s1"))
		livetest.Exec(t, p2, `DELETE FROM daybook.placements WHERE tenant = 'half'`) // as after a restore
		apptest.WantError(t, s.Add(ctx, "half", "s2"), `is placed on shard "s1"`)
	})
	t.Run("wrong pools are refused", func(t *testing.T) {
		for want, pools := range map[string]shardsPools{
			`shard "s1": its database is that of shard "s2"`:  {"s1": p2, "s2": p1},
			`shard "s3": its database is that of shard "s1"`:  {"s2": p2, "s3": p1},
			`shard "s9": its database is that of shard "s2"`:  {"s1": p1, "s2": p2, "s9": p2},
			`its directory is on shard "s2"`:                  {"s1": p1},
			`shard "s1": the directory knows another store`:   {"s1": p3, "s2": p2},
			`shard "s2": other shards expect the directory`:   {"s1": p1, "s2": p3},
			`shard "a b" needs a pool, and a name of up to 6`: {"a b": p1},
			`shard "s1" needs a pool`:                         {"s1": nil},
			`pools is empty`:                                  {},
		} {
			wrong := shardsNew(t, pools, shardsOrders)
			apptest.WantError(t, wrong.Migrate(ctx), want)
			if wrong.Add(ctx, "stray", "s9") == nil {
				t.Errorf("Add succeeded although %s", want)
			}
			wrong.Close()
		}
		apptest.WantError(t, shardsPlace(ctx, shardsNew(t, shardsPools{"s1": p2, "s2": p1}, shardsOrders), "acme", "1"), "correct the URLs")
	})
	t.Run("a shard is added later", func(t *testing.T) {
		grown := shardsNew(t, shardsPools{"s1": p1, "s2": p2, "s0": p3}, shardsOrders)
		livetest.Exec(t, p3, `INSERT INTO daybook.tenants (name, state, secret) VALUES ('acme', 'active', '')`)
		apptest.WantError(t, grown.Migrate(ctx), `shard "s0": the store has tenants`)
		livetest.Exec(t, p3, `DELETE FROM daybook.tenants`)
		livetest.Check(t, grown.Migrate(ctx))
		livetest.Check(t, grown.Add(ctx, "late", "s0"))
		shardsWantOn(t, grown, "late", p3)
		err := shardsPlace(ctx, s, "late", "1")
		wantIs(t, err, eventstore.ErrUnavailable)
		apptest.WantError(t, err, `is on shard "s0"`)
		apptest.WantError(t, s.Add(ctx, "late", "s1"), `is placed on shard "s0"`)

		livetest.Exec(t, p3, `UPDATE daybook.shard SET cluster = gen_random_uuid()`)
		apptest.WantError(t, shardsPlace(ctx, grown, "nobody", "1"), `shard "s0": it belongs to another set of shards`)
	})
	t.Run("Send follows a tenant that has moved", func(t *testing.T) {
		livetest.Check(t, shardsPlace(ctx, s, "acme", "1"))
		cluster := &placement.Cluster{Pools: shardsPools{"s1": p1, "s2": p2}, Schema: "daybook"}
		change := func(shard string, from, to tenancy.State) {
			_, err := cluster.Admit(ctx, shard, "acme", tenantsql.Change{From: []tenancy.State{from}, To: to})
			livetest.Check(t, err)
		}
		change("s1", tenancy.Active, tenancy.Leaving)
		change("s2", tenancy.Unknown, tenancy.Arriving)
		wantIs(t, shardsPlace(ctx, s, "acme", "2"), eventstore.ErrTenantMoved)
		change("s1", tenancy.Leaving, tenancy.Active)
		livetest.Check(t, shardsPlace(ctx, s, "acme", "2"))
		change("s1", tenancy.Active, tenancy.Leaving)
		change("s2", tenancy.Arriving, tenancy.Active)
		livetest.Check(t, shardsPlace(ctx, s, "acme", "3"))
		shardsWantOn(t, s, "acme", p2)
	})
}
