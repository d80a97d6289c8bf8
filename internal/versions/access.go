package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pgsql"
)

// SecureViews makes the SQL views that the role owns obey the row-level security of their tables.
func SecureViews(ctx context.Context, db pgsql.DB, store string) error {
	return Retry(ctx, func() error {
		_, err := db.Exec(ctx, pgsql.Expand("SELECT {schema}.secure_views()", store))
		return err
	})
}

// Exposure is a relation through which readers get other rows than the active version would give them.
type Exposure struct {
	// Kind is one of the constants below.
	Kind string
	// Relation is the relation at fault. Table is the table that an SQL view reads, or the active version's table.
	Relation, Table string
}

// The kinds of an [Exposure].
const (
	Bypassed    = "bypassed"    // an SQL view ignores the row-level security of its table
	Unprotected = "unprotected" // an inactive version's table lacks the row-level security of the active one
	Stale       = "stale"       // an SQL view reads a retired version
)

// ListExposures examines the tables and SQL views of the named projections.
func ListExposures(ctx context.Context, db pgsql.DB, store string, names []string) ([]Exposure, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(exposuresSQL, store), pgsql.NotNull(names))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Exposure])
}

const exposuresSQL = `
WITH views AS (SELECT * FROM {schema}.sql_views() s WHERE s.consumer = ANY ($1::text[])),
tables AS (
  SELECT v.consumer, v.role, name, c.oid::regclass AS relation, c.relrowsecurity
    FROM {schema}.projection_versions v CROSS JOIN unnest(coalesce(v.tables, ARRAY[v.consumer])) name
    JOIN pg_class c ON c.relnamespace = to_regnamespace(quote_ident(CASE WHEN v.tables IS NULL THEN v.home ELSE v.consumer || '_v' || v.version END))
                   AND c.relname = (CASE WHEN v.tables IS NULL THEN v.consumer || '_v' || v.version ELSE name END)::name
   WHERE v.consumer = ANY ($1::text[]))
SELECT '` + Bypassed + `', reader::text, source::text FROM views WHERE bypasses
UNION ALL
SELECT '` + Stale + `', s.reader::text, s.source::text FROM views s JOIN {schema}.projection_versions v USING (consumer, version) WHERE v.role = 'retired'
UNION ALL
SELECT '` + Unprotected + `', t.relation::text, a.relation::text FROM tables t JOIN tables a USING (consumer, name)
 WHERE a.role = 'active' AND a.relrowsecurity AND NOT t.relrowsecurity
 ORDER BY 1, 2`
