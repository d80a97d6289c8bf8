package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var deleteTenant = operation{
	name:  "delete tenant",
	needs: withTenants,
	run: func(ctx context.Context, t *tenant) error {
		s := t.shop()
		secret := livetest.QueryValue[string](t, s.pool, "SELECT encode(secret, 'hex') FROM daybook.tenants WHERE name = $1", t.name)
		checkRows := t.watchRows(schema.DeleteTenant)
		t.must(s.Tenants().Suspend(ctx, t.name, "operator", "ticket 8"))
		t.deleted = true
		if _, err := s.Tenants().Delete(ctx, t.name, "operator", "ticket 8"); err != nil {
			return err
		}
		checkRows()
		for _, pool := range t.databases() { // also a shard that the tenant has left
			t.wantGone(pool, schema.DeleteTenant)
		}
		t.wantNowhere(s.pool, secret)
		return nil
	},
}
