package migrator

import (
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// upgradeTemplate is the statement that takes the locks of some migrations and then runs them. It is SQL, so that the
// printed script waits in the same way as [Run].
//
//go:embed upgrade.sql
var upgradeTemplate string

// These patterns match the statements of a migration that lock a table against traffic. A migration that locks a table
// in another way, such as through a function, must start with LOCK TABLE.
var (
	noAccessPattern = regexp.MustCompile(`(?m)^(?:ALTER TABLE|ALTER VIEW|DROP TABLE|DROP VIEW|TRUNCATE|CREATE OR REPLACE VIEW|` +
		`(?:DROP TRIGGER|(?:CREATE|ALTER|DROP) POLICY) [^;]*? ON|LOCK TABLE)(?: IF EXISTS)?(?: ONLY)? \{schema\}\.(\w+)`)
	noWritesPattern = regexp.MustCompile(`(?m)(?:^CREATE (?:UNIQUE INDEX|INDEX|(?:OR REPLACE |CONSTRAINT )?TRIGGER) [^;]*?\sON(?: ONLY)?|\bREFERENCES) \{schema\}\.(\w+)`)
)

// securesViews is the statement with which a migration alters the SQL views of projections.
const securesViews = "\nSELECT {schema}.secure_views();"

// guardedViewsSQL selects the caller's generated SQL views whose table has row-level security. secure_views would wait
// for their readers while the migration holds its other locks.
const guardedViewsSQL = `ARRAY(
    SELECT DISTINCT v.oid::regclass FROM pg_depend f JOIN pg_rewrite r ON r.oid = f.objid JOIN pg_class v ON v.oid = r.ev_class
      JOIN pg_depend d ON d.classid = f.classid AND d.objid = f.objid JOIN pg_class t ON t.tableoid = d.refclassid AND t.oid = d.refobjid
     WHERE f.classid = 'pg_rewrite'::regclass AND f.refclassid = 'pg_proc'::regclass AND f.refobjid = to_regproc('{schema}.require_complete')
       AND v.relkind = 'v' AND t.relrowsecurity AND pg_has_role(v.relowner, 'USAGE') AND has_schema_privilege(v.relnamespace, 'USAGE'))`

// Locks returns the tables on which the migrations exclude all access, and the others on which they exclude writes.
// The lists include the tables that the migrations create.
func Locks(list []Migration) (noAccess, noWrites []string) {
	for _, m := range list {
		noAccess = appendTables(noAccess, noAccessPattern, m.sql)
		noWrites = appendTables(noWrites, noWritesPattern, m.sql)
	}
	return noAccess, slices.DeleteFunc(noWrites, func(table string) bool { return slices.Contains(noAccess, table) })
}

func appendTables(tables []string, pattern *regexp.Regexp, sql string) []string {
	for _, match := range pattern.FindAllStringSubmatch(sql, -1) {
		if !slices.Contains(tables, match[1]) {
			tables = append(tables, match[1])
		}
	}
	return tables
}

// upgradeSQL returns one statement that applies the migrations. If other sessions keep it from getting its locks for
// the time of patience, it changes nothing and fails with a lock timeout that names one of them. It also changes nothing
// while a process lives that was built for an earlier schema version than oldest, and names that process.
func upgradeSQL(list []Migration, oldest int, cfg Settings, patience time.Duration) string {
	var body strings.Builder
	for _, m := range list {
		fmt.Fprintf(&body, "\nEXECUTE $migration$%s$migration$;\n", m.script(cfg))
	}
	noAccess, noWrites := Locks(list)
	noAccessSQL := relationsSQL(noAccess)
	if slices.ContainsFunc(list, func(m Migration) bool { return strings.Contains(m.sql, securesViews) }) {
		noAccessSQL += " || " + guardedViewsSQL
	}
	head, tail, _ := strings.Cut(upgradeTemplate, "{migrations}")
	head = strings.NewReplacer(
		"{patience}", fmt.Sprintf("%g seconds", patience.Seconds()),
		"{oldest}", strconv.Itoa(oldest),
		"{check}", checkVersionSQL(list[0].version-1),
		"{no_access}", noAccessSQL,
		"{no_writes}", relationsSQL(noWrites),
	).Replace(head)
	return Expand(head, cfg.Schema) + body.String() + Expand(strings.TrimSpace(tail), cfg.Schema)
}

// checkVersionSQL returns a PL/pgSQL block that fails unless the store is at the given version. A script for another
// version would repeat migrations, or leave some out.
func checkVersionSQL(version int) string {
	return fmt.Sprintf(`  DECLARE
    installed constant int := (SELECT coalesce(max(version), 0) FROM {schema}.migrations);
  BEGIN
    IF installed <> %[1]d THEN
      RAISE EXCEPTION 'this script upgrades schema version %[1]d, but the store is at version %%', installed
        USING HINT = format('Print the script again with daybook migrate --print --from %%s.', installed);
    END IF;
  END;`, version)
}

// relationsSQL returns an array of the tables, with NULL for each that does not exist yet.
func relationsSQL(tables []string) string {
	items := make([]string, len(tables))
	for i, table := range tables {
		items[i] = "\n    to_regclass('{schema}." + table + "')"
	}
	return "ARRAY[" + strings.Join(items, ",") + "]::regclass[]"
}
