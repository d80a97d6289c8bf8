package shapecheck

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// What other packages ask of the table shapes.
const (
	// CheckedSQL is true once an application has started on the store, or events were imported.
	CheckedSQL = `EXISTS (SELECT FROM {schema}.shapes)`

	// ReleasesSQL is the array of the fingerprints with which aggregates and consumers of events have passed the check.
	ReleasesSQL = `ARRAY(
  SELECT DISTINCT jsonb_array_elements_text(record -> 'accepted') FROM {schema}.shapes
   WHERE scope ~ '^(aggregate|projection|saga events) ' AND jsonb_typeof(record -> 'accepted') = 'array' ORDER BY 1)`

	// PersonalDigestSQL computes a hash of the personal fields that the store's applications have recorded. It omits the
	// fields that were recorded again only because their type was renamed. Its prefix makes the erasures from before
	// release 1.0 outdated, because their rows have erased strings without a suffix.
	PersonalDigestSQL = `(
  SELECT '1.0 ' || left(encode(sha256(convert_to(coalesce(string_agg(scope, ' ' ORDER BY scope), ''), 'UTF8')), 'hex'), 32)
    FROM {schema}.shapes WHERE scope LIKE 'personal %' AND NOT record ? 'renamed')`
)

// HasCopiesSQL is true if [MarkCopies] was called for the consumer that an SQL expression names.
func HasCopiesSQL(consumer string) string {
	return `EXISTS (SELECT FROM {schema}.shapes s WHERE s.scope = 'copies ' || ` + consumer + `)`
}

// ConsumersWithCopies returns the consumers for which [MarkCopies] was called.
func ConsumersWithCopies(ctx context.Context, db pgsql.DB, schema string) ([]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT substring(scope FROM ' (.*)') FROM {schema}.shapes WHERE scope LIKE 'copies %'`, schema))
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// PersonalFields returns the fields that the store's applications have tagged as personal.
func PersonalFields(ctx context.Context, db pgsql.DB, schema string) ([]personal.Field, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`SELECT record FROM {schema}.shapes WHERE scope LIKE 'personal %'`, schema))
	return pgx.CollectRows(rows, pgx.RowTo[personal.Field])
}

// PersonalEvents returns, by stream category, the event types that have ever had a personal field.
func PersonalEvents(ctx context.Context, db pgsql.DB, schema string) (map[string][]string, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT substr(scope, length('aggregate ') + 1), jsonb_object_keys(record -> 'personal') FROM {schema}.shapes WHERE scope LIKE 'aggregate %'`, schema))
	types := map[string][]string{}
	var category, name string
	_, err := pgx.ForEachRow(rows, []any{&category, &name}, func() error {
		types[category] = append(types[category], name)
		return nil
	})
	return types, err
}
