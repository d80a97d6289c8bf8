// Package privileges compares a store's privileges with the ones that Daybook states, and restores them.
//
// A restore with --no-acl resets them to PostgreSQL's defaults. Those let every role execute every function, including
// the ones that run with their owner's rights.
package privileges

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Difference lists the objects on which a role has too many or too few privileges.
type Difference struct {
	// Role is a quoted identifier, or PUBLIC.
	Role string
	// Excess is set if the role has privileges that it should lack.
	Excess bool
	// Correctable is set if [State] corrects the difference. It leaves a grant that may have been made on purpose.
	Correctable bool
	Objects     []string
}

// Differences returns the differences, excess privileges first. It reads only the catalog, so any role may call it.
func Differences(ctx context.Context, db pgsql.DB, schema string) ([]Difference, error) {
	rows, _ := db.Query(ctx, `
SELECT role, excess, bool_and(correction IS NOT NULL), array_agg(object ORDER BY object)
  FROM (`+differencesSQL(schema)+`) d GROUP BY role, excess ORDER BY excess DESC, role`, pgx.QueryExecModeExec)
	list, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Difference])
	if err != nil {
		return nil, fmt.Errorf("check the privileges: %w", err)
	}
	return list, nil
}

// State corrects the differences on the objects that the role owns. It writes nothing if there are none.
func State(ctx context.Context, db pgsql.Conn, schema string) error {
	// The commit would wait for a synchronous standby even if it had no changes.
	differences, err := Differences(ctx, db, schema)
	if err != nil {
		return fmt.Errorf("postgres: %w", err)
	}
	if !slices.ContainsFunc(differences, func(d Difference) bool { return d.Correctable }) {
		return nil
	}
	err = pgsql.Transact(ctx, db, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, Script(schema), pgx.QueryExecModeSimpleProtocol)
		return err
	})
	if err != nil && !pgsql.Is(err, pgsql.ReadOnlyTransaction) { // a standby gets them from its primary
		return fmt.Errorf("postgres: state the privileges: %w", err)
	}
	return nil
}

// Script returns the statement that [State] runs. Its advisory lock is needed, because PostgreSQL fails concurrent
// grants on one object.
func Script(schema string) string {
	return fmt.Sprintf(`-- Restores the privileges that Daybook states, if a restore has lost them.
DO $privileges$
DECLARE
  statement text;
BEGIN
  FOR statement IN SELECT correction FROM (%s) d WHERE correction IS NOT NULL AND pg_has_role(owner, 'USAGE') LOOP
    PERFORM pg_advisory_xact_lock(%d);
    EXECUTE statement;
  END LOOP;
END $privileges$;
`, differencesSQL(schema), pgsql.LockKey("daybook privileges"))
}

func differencesSQL(schema string) string {
	lists := strings.NewReplacer("{closed}", functionsSQL(closedFunctions), "{open}", functionsSQL(openFunctions))
	return pgsql.Expand(lists.Replace(differencesTemplate), schema)
}

// functionsSQL returns a query for the OIDs of the store's functions with these signatures.
func functionsSQL(signatures []string) string {
	return `SELECT to_regprocedure('{schema}.' || s)::oid FROM unnest('{"` + strings.Join(signatures, `", "`) + `"}'::text[]) s`
}

// differencesTemplate selects one row for each privilege that differs, with the statement that corrects it.
//
// Each projection version has a function for its DDL, which checks its caller itself. That function also identifies the
// version's schemas. projection_versions cannot do so, because workers may write it. Install leaves an access list on
// such a schema, so a schema without a list has lost it.
const differencesTemplate = `
WITH tables AS MATERIALIZED (
  SELECT c.oid, c.relname, c.relowner, c.relacl FROM pg_class c
   WHERE c.relnamespace = to_regnamespace('{schema}') AND c.relname IN ('events', 'outbox', 'consumers', 'erasures', 'projection_complete')),
listed AS MATERIALIZED (SELECT ARRAY({closed}) AS closed, ARRAY({open}) AS open),
functions AS MATERIALIZED (
  SELECT p.oid, p.proowner, p.proacl, (p.oid = ANY (l.closed)) IS TRUE AS closed, p.prosecdef AND p.prorettype <> 'trigger'::regtype AS writes,
         format('%s.%I(%s)', p.pronamespace::regnamespace, p.proname, oidvectortypes(p.proargtypes)) AS signature,
         CASE WHEN p.proname LIKE '%$ddl' AND p.prosrc NOT LIKE '%, NULL, op, other)' THEN left(p.proname, -4) END AS storage
    FROM pg_proc p, listed l
   WHERE p.pronamespace = to_regnamespace('{schema}') AND (p.oid = ANY (l.closed) OR p.oid = ANY (l.open))
      OR p.prosecdef AND p.proname LIKE '%$ddl' AND starts_with(p.prosrc, format('SELECT %s.', to_regnamespace('{schema}'))))
SELECT 'PUBLIC' AS role, f.signature AS object, f.closed AS excess, f.proowner AS owner,
       format(CASE WHEN f.closed THEN 'REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC' ELSE 'GRANT EXECUTE ON FUNCTION %s TO PUBLIC' END, f.signature) AS correction
  FROM functions f WHERE f.closed = has_function_privilege('public', f.oid, 'EXECUTE')
UNION ALL -- the SQL views of read models may use this view with their reader's rights
SELECT 'PUBLIC', '{schema}.projection_complete', false, t.relowner, 'GRANT SELECT ON {schema}.projection_complete TO PUBLIC'
  FROM tables t
 WHERE t.relname = 'projection_complete' AND NOT has_table_privilege('public', t.oid, 'SELECT')
   AND EXISTS (SELECT FROM pg_proc p WHERE p.pronamespace = to_regnamespace('{schema}') AND p.proname = 'require_row_security')
UNION ALL -- default privileges can give these functions to a role that only reads
SELECT x.grantee::regrole::text, f.signature, true, f.proowner, NULL
  FROM functions f, aclexplode(f.proacl) x
 WHERE f.closed AND f.writes AND x.grantee NOT IN (0, f.proowner)
   AND NOT EXISTS (SELECT FROM tables t WHERE has_table_privilege(x.grantee, t.oid, 'INSERT, UPDATE'))
UNION ALL -- workers write the tables of handler projections and windows
SELECT x.grantee::regrole::text, format('schema %I', n.nspname), false, n.nspowner,
       format('GRANT USAGE ON SCHEMA %1$I TO %2$s; GRANT USAGE ON ALL SEQUENCES IN SCHEMA %1$I TO %2$s; '
              'GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA %1$I TO %2$s', n.nspname, x.grantee::regrole)
  FROM functions f JOIN pg_namespace n ON n.nspname IN (f.storage, f.storage || '$', f.storage || '$next', f.storage || '$next$')
   AND n.nspowner = f.proowner AND n.nspacl IS NULL,
       tables t, aclexplode(t.relacl) x
 WHERE t.relname = 'consumers' AND x.privilege_type = 'UPDATE' AND x.grantee NOT IN (0, n.nspowner)`
