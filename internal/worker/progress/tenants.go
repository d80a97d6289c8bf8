package progress

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// TenantBacklog is what a consumer has passed of one tenant's events, and has yet to apply.
type TenantBacklog struct {
	Tenant string
	// Consumer has no Store.
	Consumer registry.Ref
	Kind     registry.Kind
	// Events is the number of waiting events. It is an estimate if the consumer's segments have changed meanwhile.
	Events int64
	// Age is the age of the oldest of them.
	Age time.Duration
	// BlockedKeys is the number of the tenant's blocked keys in the consumer. Too many of them hold the backlog up.
	BlockedKeys int64
}

// TenantBacklogs returns the backlogs of the tenants that are behind in a saga or an active projection, oldest first. An
// empty tenant means all. The cost does not depend on the size of the backlogs.
func TenantBacklogs(ctx context.Context, db demand.Querier, schema, tenant string) ([]TenantBacklog, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(tenantBacklogsSQL, schema), tenant) // Collect returns the error
	all, err := bulk.Collect(rows, func(b *TenantBacklog) []any {
		return []any{&b.Tenant, &b.Consumer.Name, &b.Consumer.Version, &b.Kind, &b.Events, &b.Age, &b.BlockedKeys}
	})
	if err != nil {
		return nil, fmt.Errorf("progress: read the backlogs of tenants: %w", err)
	}
	return all, nil
}

var tenantBacklogsSQL = `
SELECT b.tenant, c.consumer, c.version, c.kind, greatest(sum(b.queued), 1)::bigint,
       greatest(statement_timestamp() - min(` + parking.BacklogOldestSQL("b") + `), interval '0') AS age,
       (SELECT count(*) FROM {schema}.parked p
         WHERE {schema}.tenant_of(p.sequence) = b.tenant AND p.consumer = c.consumer AND p.version = c.version AND NOT ` + parking.IsBacklogSQL("p") + `)
  FROM ` + withBuilds + ` JOIN (` + parking.BacklogsSQL + `) b USING (consumer, version)
 WHERE $1 IN ('', b.tenant) AND coalesce(v.role = 'active', true)
 GROUP BY b.tenant, c.consumer, c.version ORDER BY age DESC, b.tenant, c.consumer`
