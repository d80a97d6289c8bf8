package livetest

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Refuse makes a view, or all functions of one name, of pg_catalog fail with an SQLSTATE in the database of the superuser
// admin. 42501 revokes them, and 42883 removes them. restore undoes the change.
func Refuse(t testing.TB, admin pgsql.DB, name, code string) (restore func()) {
	t.Helper()
	run := func(view, function string) {
		t.Helper()
		Exec(t, admin, fmt.Sprintf(forEachSQL, name, code, view, function))
	}
	const (
		hideView     = `ALTER VIEW %1$s RENAME TO hidden_%1$s;`
		hideFunction = `ALTER FUNCTION %1$s(%3$s) RENAME TO hidden_%1$s;`
		raise        = ` LANGUAGE plpgsql AS $$BEGIN RAISE 'this host has no %1$s' USING ERRCODE = '%2$s'; END$$;`
	)
	switch code {
	case pgsql.InsufficientPrivilege:
		run(`REVOKE SELECT ON %1$s FROM PUBLIC`, `REVOKE EXECUTE ON FUNCTION %1$s(%3$s) FROM PUBLIC`)
		return func() { run(`GRANT SELECT ON %1$s TO PUBLIC`, `GRANT EXECUTE ON FUNCTION %1$s(%3$s) TO PUBLIC`) }
	case "42883":
		run(hideView, hideFunction)
	default:
		run(hideView+`CREATE OR REPLACE FUNCTION pg_catalog.raise_%1$s() RETURNS SETOF hidden_%1$s`+raise+
			`CREATE VIEW pg_catalog.%1$s AS SELECT * FROM raise_%1$s(); GRANT SELECT ON %1$s TO PUBLIC`,
			hideFunction+`CREATE FUNCTION pg_catalog.%1$s(%3$s) RETURNS %4$s`+raise)
	}
	return func() {
		run(`DROP VIEW IF EXISTS %1$s; ALTER VIEW hidden_%1$s RENAME TO %1$s`,
			`DROP FUNCTION IF EXISTS %1$s(%3$s); ALTER FUNCTION hidden_%1$s(%3$s) RENAME TO %1$s`)
	}
}

// forEachSQL runs one statement for a built-in view, and another for each built-in function. They are formatted with the
// name, the SQLSTATE, and a function's arguments and result.
const forEachSQL = `
DO $do$ DECLARE sql text; BEGIN
  SET LOCAL allow_system_table_mods = on;
  FOREACH sql IN ARRAY ARRAY(
    SELECT format($f$%[3]s$f$, '%[1]s', '%[2]s') FROM pg_class WHERE relname IN ('%[1]s', 'hidden_%[1]s') AND oid < 16384
    UNION ALL
    SELECT format($f$%[4]s$f$, '%[1]s', '%[2]s', replace(pg_get_function_identity_arguments(oid), 'pid integer, OUT datid', 'integer, OUT datid'),
                  pg_get_function_result(oid))
      FROM pg_proc WHERE proname IN ('%[1]s', 'hidden_%[1]s') AND oid < 16384)
  LOOP EXECUTE sql; END LOOP;
END $do$`
