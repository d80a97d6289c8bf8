package versions

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ConfinedSchema returns the schema whose views show handlers one tenant's rows of the tables in storage.
func ConfinedSchema(storage string) string { return storage + "$" }

// sharedSQL lists the tables of the schema $1 that lack the column tenant, and the keys of the others that lack it. A key
// with a serial or identity column is unique whatever the tenant.
const sharedSQL = `
SELECT array_agg(coalesce('the key ' || (SELECT relname FROM pg_class WHERE oid = i.indexrelid), 'the table ' || c.relname) ORDER BY c.oid, i.indexrelid)
  FROM pg_class c LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = 'tenant'
  LEFT JOIN pg_index i ON i.indrelid = a.attrelid AND (i.indisunique OR i.indisexclusion) AND NOT i.indkey[:i.indnkeyatts - 1] && (a.attnum || ARRAY(
       SELECT d.refobjsubid::int2 FROM pg_depend d JOIN pg_class s ON s.tableoid = d.classid AND s.oid = d.objid AND s.relkind = 'S'
        WHERE d.refclassid = c.tableoid AND d.refobjid = c.oid))
 WHERE c.relnamespace = to_regnamespace(quote_ident($1)) AND c.relkind IN ('r', 'p', 'f', 'm') AND NOT c.relispartition
   AND (a.attnum IS NULL OR i.indexrelid IS NOT NULL)`

// boundSQL lists the functions of the schema $1 that reach its tables whatever the search path of their caller.
const boundSQL = `
SELECT array_agg(f.proname::text ORDER BY f.oid) FROM pg_proc f
 WHERE f.pronamespace = to_regnamespace(quote_ident($1))
   AND (EXISTS (SELECT FROM unnest(f.proconfig) s WHERE starts_with(s, 'search_path=') AND strpos(s, $1) > 0)
     OR EXISTS (SELECT FROM pg_depend d JOIN pg_class c ON c.tableoid = d.refclassid AND c.oid = d.refobjid
                 WHERE d.classid = f.tableoid AND d.objid = f.oid AND c.relnamespace = f.pronamespace AND c.relkind IN ('r', 'p', 'f', 'm')))`

// RequireConfinable refuses the tables, keys and functions of a handler projection's schema through which tenants would
// share rows.
func RequireConfinable(ctx context.Context, db pgsql.DB, storage string) error {
	const otherwise = "and raise Version if that is installed; or write `Global: true` if the projection is about all tenants"
	var shared, bound []string
	switch err := db.QueryRow(ctx, "SELECT ("+sharedSQL+"), ("+boundSQL+")", storage).Scan(&shared, &bound); {
	case shared != nil:
		return fmt.Errorf(`the column "tenant" is missing in %s, so tenants would share rows: add it in Setup, %s`, strings.Join(shared, " and "), otherwise)
	case bound != nil:
		return fmt.Errorf("the function %s is bound to the tables, so it would read all tenants: in Setup, write its body as a string, "+
			"as in AS 'SELECT …', without SET search_path, %s", strings.Join(bound, " and the function "), otherwise)
	default:
		return err
	}
}

// Confine gives a handler projection its [ConfinedSchema], or completes it. The store must have tenants. It reports whether
// the schema is new, in which case any rows of b come from handlers that saw all tenants.
func (b Build) Confine(ctx context.Context, tx pgx.Tx) (created bool, err error) {
	if err := RequireConfinable(ctx, tx, b.Storage()); err != nil {
		return false, err
	}
	err = tx.QueryRow(ctx, pgsql.Expand("SELECT {schema}.confine_schema($1)", b.Store), b.Storage()).Scan(&created)
	return created, err
}

// Unconfine drops the [ConfinedSchema] of b, if it has one.
func (b Build) Unconfine(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, pgsql.Expand("SELECT {schema}.drop_version_schema($1)", b.Store), ConfinedSchema(b.Storage()))
	return err
}

// ReplaceRows makes a version of a handler projection compute all its rows again. An active version gets a new shadow, and
// serves until that has caught up. Any other gets new tables from setup. builds is the result of [Lock].
func ReplaceRows(ctx context.Context, tx pgx.Tx, builds []Build, version int, setup func(Build) error) error {
	b, _ := Find(builds, version)
	if shadow, rebuilding := Find(builds, b.Shadow().Version); rebuilding {
		if err := Discard(ctx, tx, shadow); err != nil {
			return err
		}
	}
	if b.Role == Active {
		return addShadowWithDiscards(ctx, tx, b)
	}
	if err := b.dropStorage(ctx, tx); err != nil {
		return err
	}
	if err := setup(b); err != nil {
		return err
	}
	if err := Restart(ctx, tx, b, b.Types); err != nil {
		return err
	}
	active, _ := ActiveOf(builds)
	return b.ddl(ctx, tx, active.Version, "declare", "grants")
}
