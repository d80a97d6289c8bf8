package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// CleanedTablesSQL selects the oid of each table that an erasure can change in the builds v that meet an SQL condition.
func CleanedTablesSQL(condition string) string {
	return `
SELECT c.oid FROM {schema}.projection_versions v,
       concat(v.consumer, '_v', ` + registry.NumberSQL("v.version") + `, CASE WHEN v.version < 0 THEN '$next' END) storage, LATERAL (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = v.home::name AND c.relname = storage::name
    UNION ALL SELECT d.objid FROM pg_namespace n JOIN pg_depend d ON d.refclassid = n.tableoid AND d.refobjid = n.oid
               WHERE n.nspname = storage::name AND d.classid = 'pg_class'::regclass
    UNION ALL SELECT ` + TableNamedSQL("name") + ` FROM unnest(v.claimed || v.forgets_in) name) c
 WHERE ` + condition
}

// TableNamedSQL is the oid of the table whose quoted, qualified name is an SQL expression, or NULL. Unlike to_regclass,
// it needs no right on the table's schema.
func TableNamedSQL(name string) string {
	return `(SELECT named.oid FROM pg_class named JOIN pg_namespace home ON home.oid = named.relnamespace
  WHERE home.nspname = (parse_ident(` + name + `))[1]::name AND named.relname = (parse_ident(` + name + `))[2]::name)`
}

// noteCallbackTables records the tables that OnForget has written in tx, because Setup need not have created them. If
// the subject's erasure is complete already, its statistics become due again.
func noteCallbackTables(ctx context.Context, tx pgx.Tx, b Build, subject string) error {
	err := exec(ctx, tx, b.Ref, `
WITH written AS (
  SELECT array_agg(format('%I.%I', n.nspname, c.relname) COLLATE "default") AS names FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
   WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND n.nspname NOT IN ('pg_catalog', $3::name)
     AND c.oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')))
UPDATE {schema}.projection_versions SET forgets_in = ARRAY(SELECT DISTINCT unnest(forgets_in || names)) FROM written
 WHERE consumer = $1 AND version = $2 AND NOT coalesce(forgets_in, '{}') @> names`, b.Storage())
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, pgsql.Expand("SELECT {schema}.repeat_statistics($1)", b.Store), subject)
	return err
}
