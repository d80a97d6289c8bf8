package window

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/projection"
)

// tenantScript returns the statements that create the tables of a build in a store with tenants.
func (v *View[S]) tenantScript(schema string) ([]string, error) {
	if err := v.rows.CheckTenantColumn(); err != nil {
		return nil, fmt.Errorf(`window: a store with tenants fills the column "tenant" itself: remove that field from the value of %q, or give it another db tag`, v.spec.Name)
	}
	rows, late := v.rows.in(schema).WithTenants(), v.late.in(schema).WithTenants()
	return []string{
		rows.CreateSQL, "CREATE INDEX ON " + rows.Quoted + " (tenant, window_end, key, window_start) WHERE window_status = 'open'",
		late.CreateSQL, "CREATE INDEX ON " + late.Quoted + " (position)",
		"CREATE TABLE " + pgsql.Quote(schema, clockTable) + ` (tenant text COLLATE "C" PRIMARY KEY, state jsonb NOT NULL)`,
	}, nil
}

// split divides p into plans whose items have one tenant, and are all moved or all live; see [spec.isMoved]. Without
// tenants and moved items, it returns p.
func (p *plan[S]) split() (plans []*plan[S]) {
	hasTenants := len(p.items) > 0 && tenancy.Of(&p.items[0].event.EventData) != ""
	if !hasTenants && !slices.ContainsFunc(p.items, func(it item[S]) bool { return p.spec.isMoved(it.event) }) {
		return []*plan[S]{p}
	}
	sql := &p.statements
	if hasTenants {
		sql = p.tenantSQL
	}
	latest := map[string]*plan[S]{}
	for _, it := range p.items {
		tenant := tenancy.Of(&it.event.EventData)
		moved := p.spec.isMoved(it.event)
		own := latest[tenant]
		if own == nil || own.moved != moved {
			own = &plan[S]{applier: &applier[S]{View: p.View, statements: *sql, tenant: tenant, callsOnFire: p.callsOnFire, reads: p.reads, background: p.background}, moved: moved}
			own.mustFinish = hasTenants || len(plans) > 0
			latest[tenant], plans = own, append(plans, own)
		}
		own.items = append(own.items, it)
	}
	p.items = nil
	return plans
}

// muteArriving keeps the events of a tenant's move from calling OnFire. The clock alone cannot tell that all its windows
// are moved ones, because a worker of the previous release may have stored it without its origins.
func (p *plan[S]) muteArriving(ctx context.Context, tx pgx.Tx) error {
	if !p.moved || !p.callsOnFire || p.tenant == "" {
		return nil
	}
	var state tenancy.State
	err := tx.QueryRow(ctx, pgsql.Expand("SELECT "+tenantsql.StateSQL("$1"), p.ConsumerRef().Store), p.tenant).Scan(&state)
	p.callsOnFire = state != tenancy.Arriving
	return err
}

// queue queues one of the applier's statements, with the tenant as its last argument if there is one.
func (a *applier[S]) queue(b *pgx.Batch, sql string, args ...any) *pgx.QueuedQuery {
	if a.tenant != "" {
		args = append(args, a.tenant)
	}
	return b.Queue(sql, args...)
}

// queryIn runs a reader's query on the rows of t that are in scope.
func queryIn(ctx context.Context, db projection.Querier, scope mapping.Scope, t *mapping.Table, sql string, args ...any) (pgx.Rows, error) {
	if t.CheckTenantColumn() == nil { // otherwise the column belongs to the value, and the store has no tenants
		sql, args = scope.Restrict(t.Quoted, sql, args)
	}
	return db.Query(ctx, sql, args...)
}
