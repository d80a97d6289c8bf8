package tagadmin

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/tagsql"
)

// Import lets one transaction store events without their tags, and leaves them to the backfill.
type Import struct {
	schema   string
	affected bool // an event's type has an enforced name or a unique key
}

// BeginImport queues a statement that lets events pass the guard. The transaction must already hold a lock on the events
// table, so that the guard cannot change.
func BeginImport(b *pgx.Batch, schema string, events []eventstore.RecordedEvent) *Import {
	i := &Import{schema: schema}
	b.Queue(pgsql.Expand(`
SELECT count(*) > 0, CASE WHEN count(*) > 0 THEN pg_advisory_xact_lock($2) END,
       set_config('daybook.tagged', string_agg(E'\n' || name || ' ' || type || E'\n', ''), true)
  FROM {schema}.tagged_types WHERE type = ANY ($1) AND (enforced_after IS NOT NULL OR is_unique)`, schema), typesOf(events), tagsql.StoreLock(schema)).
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

func typesOf(events []eventstore.RecordedEvent) []string {
	types := map[string]bool{}
	for i := range events {
		types[events[i].Type] = true
	}
	return slices.Collect(maps.Keys(types))
}
