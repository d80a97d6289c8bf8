package shapecheck

import (
	"context"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// MarkImported makes the next check read events in full, because no checked code wrote them. Call it in the transaction
// that stores them, with at least one event, in log order.
//
// The row "import <category>" holds the end of the category's latest import. It is separate from the records, so an import
// does not conflict with a check that runs meanwhile.
func MarkImported(ctx context.Context, tx pgsql.DB, schema string, events []eventstore.RecordedEvent) error {
	categories := map[string]bool{}
	for i := range events {
		categories[events[i].Stream.Category] = true
	}
	_, err := tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record)
SELECT 'import ' || c, 1, jsonb_build_object('position', $2::bigint) FROM unnest($1::text[]) AS c
    ON CONFLICT (scope) DO UPDATE SET record = excluded.record WHERE (s.record->>'position')::bigint < $2`, schema),
		slices.Sorted(maps.Keys(categories)), events[len(events)-1].Position.Ordinal())
	return err
}

// HasImports reports whether any event was imported.
func HasImports(ctx context.Context, db pgsql.DB, schema string) (imported bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT EXISTS (SELECT FROM {schema}.shapes WHERE scope LIKE 'import %')`, schema)).Scan(&imported)
	return imported, err
}

// importedAfter reports whether an import may have added events to the scope after position.
func (c Checker) importedAfter(ctx context.Context, s Scope, position int64) (imported bool, err error) {
	if s.Kind != shape.Event {
		return false, nil
	}
	err = c.DB.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.shapes
                WHERE scope LIKE 'import %' AND ($1::text = '' OR scope = 'import ' || $1) AND (record->>'position')::bigint > $2)`, c.Schema),
		s.category, position).Scan(&imported)
	return imported, err
}
