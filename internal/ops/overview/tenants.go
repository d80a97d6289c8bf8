package overview

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// TenantGroup describes the tenants that are in one state.
type TenantGroup struct {
	Count int `json:"count"`
	// Oldest is the tenant that has been in the state longest.
	Oldest string    `json:"oldest"`
	Since  time.Time `json:"since"`
}

func (r *reader) readTenants(ctx context.Context) error {
	err := r.pool.QueryRow(ctx, pgsql.Expand(tenantsSQL, r.Schema)).Scan(&r.unguarded, &r.Tenants, &r.Shard, &r.cluster, &r.knownShards, &r.copies, &r.adopted)
	return r.tolerate(err, "tenants", "shard", "shard_members", "placements", "tenant_moves")
}

var tenantsSQL = `
SELECT ` + tenantsql.HasTenantsSQL + ` AND NOT ` + eventlog.TriggerFiresSQL("'check_tenant'") + `,
       (SELECT json_object_agg(t.state, t) FROM (
          SELECT coalesce(nullif(fence, ''), state) AS state, count(*), (array_agg(name ORDER BY since, name))[1] AS oldest, min(since) AS since
            FROM {schema}.tenants WHERE state <> 'active' AND state NOT IN ('left', 'deleted') GROUP BY 1) t),
       coalesce(h.name, ''), coalesce(h.cluster::text, ''), ARRAY(SELECT name FROM {schema}.shard_members UNION SELECT directory FROM {schema}.shard),
       (SELECT json_object_agg(coalesce(t.name, p.tenant), json_build_object(
                 'state', coalesce(nullif(t.fenced_state, ''), t.state), 'fence', t.fence, 'copied', m.copied, 'mover', m.mover))
          FROM {schema}.tenants t FULL JOIN {schema}.placements p ON p.tenant = t.name LEFT JOIN {schema}.tenant_moves m ON m.tenant = t.name
         WHERE h.name IS NOT NULL),
       EXISTS (SELECT FROM {schema}.tenant_moves m WHERE m.tenant = '' AND m.store_state IN ('leaving', 'left'))
  FROM (SELECT) one LEFT JOIN {schema}.shard h ON true`

// withoutPaused replaces {served} with a condition that leaves out the work of paused tenants, which is meant to wait.
func (r *reader) withoutPaused(sql string) string {
	served := "true"
	if len(r.Tenants) > 0 {
		served = `tenant NOT IN (` + tenantsql.ExceptSQL(tenancy.Active, tenancy.Draining) + `)`
	}
	return strings.ReplaceAll(sql, "{served}", served)
}

// arriving returns a tenant that a move or an adoption is copying to the store, or "".
func (r *Reading) arriving() string { return r.Tenants[tenancy.Arriving].Oldest }

func (r *Reading) checkTenants() {
	if r.unguarded {
		r.report(Problem{}, Critical, TenantsUnchecked, "The trigger check_tenant is missing or disabled, so suspended and moved tenants can append events.",
			fmt.Sprintf("Run `SELECT %s()` as the role that migrates.", pgsql.Quote(r.Schema, "enable_tenants")))
	}
	if r.adopted {
		r.report(Problem{}, Warning, TenantStuck, "This store is read-only, because another store adopts it as a tenant.",
			"If the adoption was interrupted, call Tenants.Adopt again. Once it has finished, use the other store and drop this one.")
	}
	for _, state := range slices.Sorted(maps.Keys(r.Tenants)) {
		g := r.Tenants[state]
		about := Problem{Subject: Subject{Tenant: g.Oldest}, Age: r.age(g.Since)}
		summary := fmt.Sprintf("Tenant %s has been %s for %s", g.Oldest, state, Span(about.Age))
		if g.Count > 1 {
			summary += fmt.Sprintf(" (one of %d %s tenants)", g.Count, state)
		}
		switch summary += "."; state {
		case tenancy.Suspended:
			r.report(about, Info, WorkPaused, summary, "Its commands and timers wait for "+suggest("daybook tenant resume %s --reason WHY", g.Oldest)+".")
		case tenancy.State(tenantsql.Held):
			r.report(about, escalate(about.Age >= lagLimit, Warning, Critical), TenantStuck, summary+" The shard has lost commits, so another shard may have a newer copy.",
				"An application releases it once all shards answer. If a shard stays down, run "+suggest("daybook tenant release --force")+".")
		case tenancy.State(tenantsql.Outdated):
			about.oneOutdatedCopy = g.Count == 1
			r.report(about, Warning, TenantStuck, summary+" This copy takes no writes, because another shard has a newer one.",
				"Remove it with "+suggest("daybook tenant evict %s", g.Oldest)+".")
		case tenancy.Deleting:
			r.report(about, escalate(about.Age >= longLimit, Info, Warning), TenantStuck, summary,
				"See the pending work with "+suggest("daybook erasure list --tenant %s", g.Oldest)+".")
		case tenancy.Arriving:
			if r.Shard == "" { // a copy can take hours, and the directory knows whether it advances
				r.report(about, escalate(about.Age >= lagLimit, Info, Warning), TenantStuck, summary, adoptAgain)
			}
		default:
			severity := escalate(about.Age >= stallLimit, Info, Warning)
			r.report(about, escalate(state == tenancy.Leaving && about.Age >= lagLimit, severity, Critical), TenantStuck, summary,
				"It is not served until its move ends or its pause reaches the limit. Both need a process with workers. See "+suggest("daybook tenant move %s", g.Oldest)+".")
		}
	}
}
