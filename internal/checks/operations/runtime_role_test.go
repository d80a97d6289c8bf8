package operations

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// The shop runs with the role of `daybook grants`, and has retired versions of its views.
func TestDeletedTenantLeavesNoTrace(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels")
	role := livetest.RuntimeRole(t, pool, "", "ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES")
	w := newWorldOn(t, withTenants, pool)
	w.fill()
	w.apply(newVersion)
	acme := w.tenants[0]
	other := w.tenants[1]
	owner := w.newDeployment(w.databases(), w.broker)
	w.stop()
	w.deployment = w.newDeployment(databases{"s1": role}, w.broker)
	acme.shop().pool = pool // for the test's own queries
	w.start(t)

	const rowVersionsSQL = `
SELECT string_agg(xmin::text, ' ' ORDER BY xmin::text) FROM (
  SELECT xmin FROM readmodels.balances_v2 WHERE tenant = $1 UNION ALL SELECT xmin FROM receipts_v1.receipts WHERE tenant = $1) r`
	rowVersions := livetest.QueryValue[string](t, pool, rowVersionsSQL, other.name)
	events := livetest.QueryValue[int64](t, pool, "SELECT count(*) FROM daybook.events WHERE tenant = $1", acme.name)
	copies := acme.columnsWith(pool, acme.mark(""))
	for _, retired := range []string{"balances_v1.note", "inline_balances_v1.note", "deposits_v1.key"} {
		if !slices.Contains(copies, retired) {
			t.Errorf("%s has nothing to remove", retired)
		}
	}

	w.apply(operation{name: deleteTenant.name, run: func(ctx context.Context, t *tenant) error {
		tenants := t.shop().Tenants()
		checkRows := t.watchRows(schema.DeleteTenant)
		t.must(tenants.Suspend(ctx, t.name, "operator", "ticket 8"))
		t.deleted = true
		status, err := tenants.Delete(ctx, t.name, "operator", "ticket 8")
		for errors.Is(err, erasure.ErrPending) && ctx.Err() == nil { // only the owner can rebuild a handler projection
			t.must(owner.process.Migrate(ctx))
			status, err = tenants.Delete(ctx, t.name, "operator", "ticket 8")
		}
		t.must(err)
		if !status.Complete() || status.Events != events {
			t.Errorf("got %+v, want a complete deletion of %d events", status, events)
		}
		var unchecked []string
		for _, f := range status.Findings() {
			unchecked = append(unchecked, f.Subject)
		}
		slices.Sort(unchecked)
		if !slices.Equal(unchecked, []string{"notices", "outbox-relay", "prices", "search/balances", "search/inline_balances"}) {
			t.Errorf("the deletion reports copies in %q, want the inboxes, the broker and the owner's indexes", unchecked)
		}
		checkRows()
		t.wantGone(pool, schema.DeleteTenant)
		return nil
	}})
	if livetest.QueryValue[string](t, pool, rowVersionsSQL, other.name) != rowVersions {
		t.Error("the other tenant's rows were rewritten")
	}
	if _, err := other.shop().balances().Get(other.ctx(), pool, "bob", projection.AtLeast(acme.token)); err != nil {
		t.Errorf("reading with the token of a deleted event: %v", err)
	}
	w.continueWork()
	w.compare()
}
