package tenants

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// A process that is not ready gets no commands, so only its probe can find that appends work again.
func TestStoreWithTenantsRecoversWithoutAnAppend(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, shardsOrders))
	acme := apptest.AddTenant(t, app, "acme")
	store, err := app.Open(acme)
	livetest.Check(t, err)
	livetest.Exec(t, pool, `CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
CREATE TRIGGER full_disk BEFORE INSERT ON daybook.events EXECUTE FUNCTION full_disk()`)
	livetest.Eventually(t, "the store reports the failure", func() bool {
		_, err := app.Send(acme, "1", apptest.Place{Cents: 1})
		return err != nil && !store.Health(acme).Ready
	})
	livetest.Exec(t, pool, `DROP TRIGGER full_disk ON daybook.events`)
	livetest.Eventually(t, "the store is ready again", func() bool { return store.Health(acme).Ready })
}
