package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// SecureViews makes the SQL views that the current role owns obey the row-level security of their tables. It also
// converts the digests that release b12a9cb recorded of those tables' policies and other objects, which a restore would
// make unrecognizable. The migration does both only for the role that runs it.
func SecureViews(ctx context.Context, db pgsql.DB, store string) error {
	return pgsql.RetryContention(ctx, func() error {
		_, err := pgsql.Maintenance(db).Exec(ctx, pgsql.Expand(secureViewsSQL, store))
		return err
	})
}

// In a new session, replace_digests and guard_tables each take over 10 ms even if they have nothing to do. These
// conditions are true whenever they have, and are much cheaper.
const (
	secureViewsSQL = `
SELECT {schema}.secure_views(),
       CASE WHEN EXISTS (SELECT FROM pg_description WHERE objoid >= 16384 AND description ~ '"[0-9a-f]{16}"') THEN {schema}.replace_digests() END`

	guardTablesSQL = `
SELECT CASE WHEN EXISTS (
  SELECT FROM pg_class c WHERE c.relkind IN ('r', 'p') AND concat(c.relname, c.relnamespace::regnamespace) ~ '_v[0-9]'
     AND c.oid NOT IN (SELECT tgrelid FROM pg_trigger WHERE tgname = 'daybook_truncate')) THEN {schema}.guard_tables() END`
)

// GuardTables makes the tables of the store's projections refuse TRUNCATE, as far as the current role may. A new table
// has that trigger from the start, and the migration adds it to those that are idle. GuardTables waits about a second
// for other writers, and returns the tables that stayed busy.
func GuardTables(ctx context.Context, db pgsql.DB, store string) (busy []string, err error) {
	for range 5 {
		err = pgsql.Maintenance(db).QueryRow(ctx, pgsql.Expand(guardTablesSQL, store)).Scan(&busy)
		if err != nil || len(busy) == 0 {
			break
		}
	}
	return busy, err
}

// Exposure is a problem with the access to a projection's table or SQL view: readers see rows that should be hidden,
// see outdated rows, or are denied access.
type Exposure struct {
	// Kind is Bypassed, Rewritten, Denied, Unprotected or Stale.
	Kind string
	// Relation is the table or SQL view that has the problem. Table is the table that the SQL view reads. If Kind is
	// Unprotected, Table is another version's copy of Relation, which does have row-level security.
	Relation, Table string
	// Role and Columns are quoted SQL identifiers. They are set only for Denied.
	Role, Columns string
}

// The kinds of an [Exposure].
const (
	Bypassed    = "bypassed"    // an SQL view ignores the row-level security of its table
	Rewritten   = "rewritten"   // like Bypassed, but the SQL view was edited by hand, so Migrate does not fix it
	Denied      = "denied"      // an SQL view refuses a role that may read only some of its columns
	Unprotected = "unprotected" // a table lacks the row-level security that it has in another version
	Stale       = "stale"       // an SQL view reads a retired version
)

// ListExposures returns the exposures among the tables and SQL views of the named projections.
func ListExposures(ctx context.Context, db pgsql.DB, store string, names []string) ([]Exposure, error) {
	var possible bool
	if err := db.QueryRow(ctx, pgsql.Expand(mayBeExposedSQL, store)).Scan(&possible); err != nil || !possible {
		return nil, err
	}
	rows, _ := db.Query(ctx, pgsql.Expand(exposuresSQL, store), pgsql.NotNull(names))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Exposure])
}

// mayBeExposedSQL is true whenever exposuresSQL has a row, and is much cheaper to plan.
const mayBeExposedSQL = `
SELECT EXISTS (SELECT FROM pg_class WHERE relrowsecurity) OR EXISTS (SELECT FROM {schema}.projection_versions WHERE role = 'retired')`

const exposuresSQL = `
WITH views AS (SELECT * FROM {schema}.sql_views() s WHERE s.consumer = ANY ($1::text[])),
tables AS (
  SELECT v.consumer, name, c.oid::regclass AS relation, c.relrowsecurity
    FROM {schema}.projection_versions v CROSS JOIN unnest(coalesce(v.tables, ARRAY[v.consumer])) name
    JOIN pg_class c ON c.relnamespace = to_regnamespace(quote_ident(CASE WHEN v.tables IS NULL THEN v.home ELSE v.consumer || '_v' || v.version END))
                   AND c.relname = (CASE WHEN v.tables IS NULL THEN v.consumer || '_v' || v.version ELSE name END)::name
   WHERE v.consumer = ANY ($1::text[]))
SELECT CASE WHEN {schema}.is_generated(reader, source, source) THEN '` + Bypassed + `' ELSE '` + Rewritten + `' END, reader::text, source::text, '', ''
  FROM views WHERE bypasses
UNION ALL
SELECT '` + Denied + `', s.reader::text, s.source::text, {schema}.role_name(x.grantee), string_agg(DISTINCT quote_ident(a.attname), ', ')
  FROM views s JOIN pg_class t ON t.oid = s.source JOIN pg_attribute a ON a.attrelid = s.reader, aclexplode(a.attacl) x
 WHERE t.relrowsecurity AND NOT s.bypasses AND x.privilege_type = 'SELECT' AND EXISTS (
         SELECT FROM pg_attribute v JOIN pg_attribute c ON c.attrelid = t.oid AND c.attname = v.attname
          WHERE v.attrelid = s.reader AND NOT has_column_privilege(x.grantee, t.oid, c.attnum, 'SELECT'))
 GROUP BY s.reader, s.source, x.grantee
UNION ALL
SELECT '` + Stale + `', s.reader::text, s.source::text, '', '' FROM views s JOIN {schema}.projection_versions v USING (consumer, version) WHERE v.role = 'retired'
UNION ALL
SELECT '` + Unprotected + `', t.relation::text, min(a.relation::text), '', '' FROM tables t JOIN tables a USING (consumer, name)
 WHERE a.relrowsecurity AND NOT t.relrowsecurity GROUP BY t.relation
 ORDER BY 1, 2, 4`
