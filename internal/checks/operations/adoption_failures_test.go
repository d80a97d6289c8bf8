package operations

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestAdoptionResumesAfterFailures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withoutTenants)
	w.fill()
	w.finishWork()
	w.successor = w.deploy(databases{"s1": newDatabase(w.T)}, newBroker(w.outside))
	acme := w.tenants[0]
	old := acme.shop()
	next := w.successor.shops["s1"]
	ctx := t.Context()
	asTenant := daybook.WithTenant(ctx, acme.name)
	adoptAs := func(name string) error { return next.Tenants().Adopt(ctx, name, old.App) }
	livetest.Check(t, w.successor.shards.Add(ctx, "taken", "s1"))
	livetest.Check(t, next.Tenants().Suspend(ctx, "taken", "operator", "it runs no job"))

	apptest.WantError(t, next.Tenants().Adopt(ctx, acme.name, next.App), "Shards.Move")
	apptest.WantError(t, old.Tenants().Adopt(ctx, acme.name, old.App), "set Config.Tenants")
	apptest.WantError(t, adoptAs("taken"), "already has a tenant")

	// After a failed copy, the old store takes commands again, and the next attempt includes them.
	repair := breakTable(t, next.pool, "tenant_moves", "copied > 0")
	apptest.WantError(t, adoptAs(acme.name), "broken")
	repair()
	if _, err := next.Send(asTenant, "early", CarryForward{}); !errors.Is(err, eventstore.ErrTenantMoved) {
		t.Errorf("a command for the arriving tenant: got %v, want ErrTenantMoved", err)
	}
	_, err := old.Send(asTenant, "late", Join{"late", acme.email("late")})
	livetest.Check(t, err)
	apptest.WantError(t, adoptAs("globex"), `Metadata.Tenant is "acme"`)
	if livetest.QueryValue[bool](t, next.pool, `SELECT EXISTS (SELECT FROM daybook.placements WHERE tenant = 'globex')`) {
		t.Error("a refused adoption has reserved its name")
	}

	// Once the copy is complete, the old store stays read-only.
	repair = breakTable(t, next.pool, "tenants", "state = 'active'")
	apptest.WantError(t, adoptAs(acme.name), "broken")
	repair()
	_, err = acme.send("lost", acme.newDeposit("lost", "lost"))
	apptest.WantError(t, err, "read-only")
	_, err = old.Forget(ctx, "ann", "support", "ticket 9")
	apptest.WantError(t, err, "read-only")
	livetest.Check(t, adoptAs(acme.name))
	apptest.WantError(t, adoptAs("taken"), "already handed its data")

	w.apply(adopt) // repeats the call
	if person, err := membersByEmail.Get(acme.ctx(), next.pool, acme.email("late")); person != "late" {
		t.Errorf("the command between two attempts: got %q, %v", person, err)
	}
	w.continueWork()
	w.compare()
}

// breakTable makes a store refuse the rows of a table that meet a condition, until repair is called.
func breakTable(t *testing.T, pool *pgxpool.Pool, table, condition string) (repair func()) {
	livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" ADD CONSTRAINT broken CHECK (NOT ("+condition+")) NOT VALID")
	return func() { livetest.Exec(t, pool, "ALTER TABLE daybook."+table+" DROP CONSTRAINT broken") }
}
