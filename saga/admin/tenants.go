package admin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// enter confines o to the tenant of ctx, if there is one and the store has tenants. It fails unless the store serves that
// tenant.
func (o *settings) enter(ctx context.Context, tx pgx.Tx) error {
	tenant := tenancy.From(ctx)
	if tenant == "" {
		return nil
	}
	var enabled bool
	var state tenancy.State
	err := tx.QueryRow(ctx, o.sql("SELECT "+tenantsql.HasTenantsSQL+", "+tenantsql.StateSQL("$1")), tenant).Scan(&enabled, &state)
	if err != nil || !enabled {
		return err
	}
	if o.tenant = tenant; state != tenancy.Unknown && tenancy.IsWorker(ctx, tenant) {
		return nil
	}
	return state.Refusal(tenant)
}

// confine restricts a filter to the caller's tenant.
func (o settings) confine(f *Filter) error {
	if o.tenant == "" {
		return nil
	}
	if f.Tenant != "" && f.Tenant != o.tenant {
		return check.Invalid("Filter.Tenant", f.Tenant, fmt.Sprintf("differs from %q, the tenant of the context", o.tenant), "leave it empty")
	}
	f.Tenant = o.tenant
	return nil
}

// stored returns a selection in the form that is stored.
func (o settings) stored(s Selection) (Selection, error) {
	if s.filter != nil {
		s.filter = new(*s.filter)
		return s, o.confine(s.filter)
	}
	keys := make([]string, len(s.keys))
	for n, key := range s.keys {
		keys[n] = tenancy.Prefix(o.tenant, key)
	}
	s.keys = keys
	return s, nil
}

// short returns a stored key as the caller names it.
func (o settings) short(key string) string { return tenancy.Trim(o.tenant, key) }

func (o settings) shorten(list []Summary) {
	for n := range list {
		list[n].Key = o.short(list[n].Key)
	}
}

// ownPlanSQL holds for a plan p whose instances all belong to the tenant $1, or if that is empty.
var ownPlanSQL = `($1 = '' OR NOT EXISTS (SELECT FROM {schema}.saga_plan_items i WHERE i.plan = p.plan AND NOT ` + tenantsql.OwnsSQL("$1", "i.key") + `))`
