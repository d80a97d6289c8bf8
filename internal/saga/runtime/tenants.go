package runtime

import (
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// tenantOf returns the tenant of an event or instance. In a store without tenants, where that is only metadata, it
// returns "".
func (sg *Saga) tenantOf(metadata string) string {
	if !sg.HasTenants.Load() {
		return ""
	}
	return metadata
}

// skips reports whether the saga ignores an event, because it has had its effects in another store. With tenants, it
// fails for an event that has none, whose keys could be those of any tenant.
func (sg *Saga) skips(e *eventstore.RecordedEvent) (bool, error) {
	if sg.HasTenants.Load() && tenancy.Of(&e.EventData) == "" {
		return false, &eventstore.InvalidError{
			Field: "event", Value: e.ID.String(), Reason: "belongs to no tenant", Remedy: "let the saga read only events of a store with tenants",
		}
	}
	return tenancy.Moved(&e.EventData), nil
}

// loadGone queues the statements that fill t.gone for the tenants of n events.
func (t *txn) loadGone(b *pgx.Batch, n int, tenant func(int) string) {
	if t.HasTenants.Load() {
		tenants := make([]string, n)
		for i := range tenants {
			tenants[i] = tenant(i)
		}
		t.Store.GoneTenants(b, distinct(tenants), &t.gone)
	}
}

// refuseFrozen makes the transaction fail if a move has frozen the tenant of one of its instances or commands. b must be
// the batch that commits.
func (t *txn) refuseFrozen(b *pgx.Batch) {
	if !t.HasTenants.Load() || t.checksFrozen {
		return
	}
	t.checksFrozen = true
	var tenants []string
	for _, inst := range t.instances {
		tenants = append(tenants, inst.Header.Tenant)
	}
	for _, c := range t.sends {
		tenants = append(tenants, c.Metadata.Tenant)
	}
	tenantsql.RefuseFrozen(b, t.Store.Schema, distinct(tenants)...)
}

// admitted returns the batch without the events of tenants that are gone. An event cannot answer another tenant's
// command, whatever its causation ID says.
func (p *eventPlan) admitted() []routedEvent {
	if !p.HasTenants.Load() {
		return p.events
	}
	events := slices.DeleteFunc(slices.Clone(p.events), func(r routedEvent) bool { return slices.Contains(p.gone, r.event.Metadata.Tenant) })
	for n, r := range events {
		if key := p.origins[r.cause].From.Key; tenancy.Trim(r.event.Metadata.Tenant, key) == key {
			events[n].cause = uuid.Nil
		}
	}
	return events
}
