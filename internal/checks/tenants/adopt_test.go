package tenants

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestAdoptStoreWithoutTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, acme := t.Context(), daybook.WithTenant(t.Context(), "acme")
	shop, oldPool, pool := newMoveShop(t), newDatabase(t), newDatabase(t)
	old, s := daybook.New(oldPool, shop.cfg), daybook.NewShards(shardsPools{"s1": pool}, shop.cfg, shop.register)
	t.Cleanup(old.Close)
	t.Cleanup(s.Close)
	shop.register(old)
	shop.fill(ctx, t, apptest.Start(t, old), oldPool)
	livetest.Check(t, s.Migrate(ctx))
	livetest.Check(t, s.Add(ctx, "taken", "s1"))
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	app := s.Apps()["s1"]
	adopt := func(name string) error { return app.Tenants().Adopt(ctx, name, old) }
	send := func(ctx context.Context, app *daybook.App, id string) error {
		_, err := moveSend(ctx, app, id)
		return err
	}

	apptest.WantError(t, app.Tenants().Adopt(ctx, "acme", app), "Shards.Move")
	apptest.WantError(t, old.Tenants().Adopt(ctx, "acme", old), "set Config.Tenants")
	apptest.WantError(t, adopt("taken"), "already has a tenant")

	// After a failed copy, the old store takes commands again, and the next attempt includes them.
	repair := moveFail(t, pool, "tenant_moves", "copied > 0")
	apptest.WantError(t, adopt("acme"), "broken")
	repair()
	wantIs(t, send(acme, app, "early"), eventstore.ErrTenantMoved)
	livetest.Check(t, send(acme, old, "late"))
	apptest.WantError(t, adopt("globex"), `Metadata.Tenant is "acme"`)
	if livetest.QueryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.placements WHERE tenant = 'globex')`) {
		t.Error("a refused adoption has reserved its name")
	}

	// Once the copy is complete, the old store stays read-only.
	repair = moveFail(t, pool, "tenants", "state = 'active'")
	apptest.WantError(t, adopt("acme"), "broken")
	repair()
	apptest.WantError(t, send(ctx, old, "lost"), "read-only")
	_, err := old.Forget(ctx, "plain"+moveMarker, "ops", "ticket 9")
	apptest.WantError(t, err, "read-only")
	for range 2 {
		livetest.Check(t, adopt("acme"))
	}
	apptest.WantError(t, adopt("taken"), "already handed its data")
	old.Close()

	shardsWantOn(t, s, "acme", pool)
	shop.verify(acme, t, app, pool)
	for _, id := range []string{"late", "new"} {
		livetest.Check(t, send(acme, app, id))
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	shop.wantEffectsOnce(t, "late", "new")
}
