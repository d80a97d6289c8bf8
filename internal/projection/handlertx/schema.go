package handlertx

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Setup is a projection's function that creates its tables.
type Setup func(context.Context, pgx.Tx) error

// Enter puts schema first in the search path and allows TRUNCATE of its tables, until the transaction ends or restore is
// called. With confine, in a store with tenants, the views of its [versions.ConfinedSchema] precede it.
func Enter(ctx context.Context, tx pgx.Tx, store, schema string, confine bool) (restore func() error, err error) {
	var views any
	if confine {
		views = pgsql.Quote(versions.ConfinedSchema(schema))
	}
	var before string
	var usable, confined bool
	if err := tx.QueryRow(ctx, pgsql.Expand(enterSQL, store), pgsql.Quote(schema), views).Scan(&before, nil, nil, &usable, &confined); err != nil {
		return nil, err
	}
	if !usable { // PostgreSQL would skip it, and might find tables of the same name elsewhere
		return nil, consumer.Stop(fmt.Errorf("schema %q is missing or not granted to this role: grant USAGE on it and its sequences, "+
			"and SELECT, INSERT, UPDATE, DELETE on its tables; if it was dropped, raise Version", schema))
	}
	if !confined {
		return nil, consumer.Stop(fmt.Errorf("schema %s, which shows the handlers one tenant, is missing or not granted to this role: "+
			"call App.Migrate as the owner of the tables", views))
	}
	return func() error {
		_, err := tx.Exec(ctx, "SELECT set_config('search_path', $1, true), set_config('daybook.entered', '', true)", before)
		return err
	}, nil
}

const enterSQL = `
WITH old AS MATERIALIZED (SELECT current_setting('search_path') AS path, concat_ws(', ', to_regnamespace($2), $1::text) AS first)
SELECT path, CASE WHEN NOT starts_with(path, first) THEN set_config('search_path', concat_ws(', ', first, nullif(path, '')), true) END,
       set_config('daybook.entered', $1, true), coalesce(has_schema_privilege(to_regnamespace($1)::oid, 'USAGE'), false),
       $2 IS NULL OR coalesce(has_schema_privilege(to_regnamespace($2)::oid, 'USAGE'), NOT ` + tenantsql.HasTenantsSQL + `) FROM old`

// CreateSchema runs setup in a new schema, checks that it created tables there, and grants them to the store's workers.
func CreateSchema(ctx context.Context, tx pgx.Tx, store, schema string, tables []string, setup Setup) error {
	if _, err := tx.Exec(ctx, "CREATE SCHEMA "+pgsql.Quote(schema)); err != nil {
		return fmt.Errorf("the tables need the new schema %q: the name must be unused, and the role needs CREATE on the database: %w", schema, err)
	}
	restore, err := Enter(ctx, tx, store, schema, false)
	if err != nil {
		return err
	}
	_, _, scoped := Open(ctx, tx, schema)
	if err := setup(ctx, scoped); err != nil {
		return err
	}
	missing, err := pgsql.MissingTable(ctx, tx, schema, tables...)
	if err != nil {
		return err
	}
	if missing != "" {
		return fmt.Errorf("field Tables: %q was not created in schema %q: create it in Setup, without a schema name", missing, schema)
	}
	var script string
	if err := tx.QueryRow(ctx, finishSQL, pgsql.Quote(schema), pgsql.Quote(store, "consumers"), pgsql.LockKey("grant readmodels")).Scan(&script); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, script); err != nil {
		return err
	}
	return restore()
}

// finishSQL builds the script that grants the new schema to the store's workers. It also grants the schema readmodels,
// which holds the function that switches versions. It marks the indexes that Setup created, because a switch copies
// only unmarked indexes to the next version.
//
// PostgreSQL fails concurrent grants on one schema, even if they change nothing. The grant on readmodels is therefore
// skipped if the role has it, and otherwise made under a lock.
const finishSQL = `
SELECT array_to_string(ARRAY(
  SELECT CASE WHEN has_schema_privilege(x.grantee, 'readmodels', 'USAGE') THEN ''
         ELSE format('SELECT pg_advisory_xact_lock(%s); GRANT USAGE ON SCHEMA readmodels TO %s;', $3::bigint, x.grantee::regrole) END ||
         format('GRANT USAGE ON SCHEMA %1$s TO %2$s; GRANT USAGE ON ALL SEQUENCES IN SCHEMA %1$s TO %2$s;
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA %1$s TO %2$s', $1::text, x.grantee::regrole)
    FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
   WHERE c.oid = $2::text::regclass AND x.privilege_type = 'UPDATE' AND x.grantee <> 0
  UNION ALL
  SELECT format('COMMENT ON INDEX %s IS %L', oid::regclass, 'daybook') FROM pg_class
   WHERE relnamespace = to_regnamespace($1) AND relkind IN ('i', 'I')), ';')`
