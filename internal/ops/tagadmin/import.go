package tagadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tagsql"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

// Import lets one transaction store events without their tags, and leaves them to the backfill.
type Import struct {
	schema   string
	affected bool // an event's type has an enforced name or a unique key
}

// BeginImport queues a statement that lets events pass the guard. The transaction must already hold a lock on the events
// table, so that the guard cannot change. The events of a tenant that is arriving leave the other tenants' tags ready;
// [Admin.TagTenant] must follow.
func BeginImport(b *pgx.Batch, schema string, events []eventstore.RecordedEvent) *Import {
	i := &Import{schema: schema}
	b.Queue(pgsql.Expand(`
SELECT t.affected, CASE WHEN t.affected THEN pg_advisory_xact_lock($2) END, set_config('daybook.tagged', t.declared, true)
  FROM (SELECT count(*) > 0 AND `+tenantsql.StateSQL("$3")+` <> 'arriving' AS affected,
               string_agg(E'\n' || name || ' ' || type || E'\n', '') AS declared
          FROM {schema}.tagged_types WHERE type = ANY ($1) AND (enforced_after IS NOT NULL OR is_unique)) t`, schema),
		typesOf(events), tagsql.StoreLock(schema), movedTenant(events)).
		QueryRow(func(row pgx.Row) error { return row.Scan(&i.affected, nil, nil) })
	return i
}

// End makes the names of the stored events not ready and stops their claims, until the backfill has passed the last event.
func (i *Import) End(ctx context.Context, tx pgx.Tx, stored []eventstore.RecordedEvent) error {
	if !i.affected {
		return nil
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`
WITH moved AS (
  UPDATE {schema}.tagged_types SET tagged_through = CASE WHEN ready THEN $2::bigint - 1 ELSE tagged_through END,
         enforced_after = CASE WHEN enforced_after IS NOT NULL THEN $3::bigint END, history_end = $3, joining = false
   WHERE type = ANY ($1) AND (enforced_after IS NOT NULL OR is_unique))
SELECT set_config('daybook.tagged', '', true)`, i.schema), typesOf(stored), stored[0].Position.Ordinal(), stored[len(stored)-1].Position.Ordinal())
	return err
}

// movedTenant returns the tenant with which all events have moved, or "".
func movedTenant(events []eventstore.RecordedEvent) (tenant string) {
	for i := range events {
		e := &events[i].EventData
		if !tenancy.Moved(e) || i > 0 && tenancy.Of(e) != tenant {
			return ""
		}
		tenant = tenancy.Of(e)
	}
	return tenant
}

func typesOf(events []eventstore.RecordedEvent) []string {
	types := map[string]bool{}
	for i := range events {
		types[events[i].Type] = true
	}
	return slices.Collect(maps.Keys(types))
}
