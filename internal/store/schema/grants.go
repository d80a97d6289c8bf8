package schema

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// object is something in the store's schema on which a worker has privileges.
type object struct {
	kind  string // TABLE, SEQUENCE or FUNCTION
	name  string // for a function, its signature
	grant Grant
}

// workerFunctions are the functions that `daybook grants` lets a role execute.
var workerFunctions = []string{
	"commit_batch(text, int, int, bigint, bigint, bigint, bigint, text[], int[], bigint[], bigint[], boolean)",
	"declare_lost(interval, timestamptz)",
	"delete_streams(text[])",
	"drop_cleaned(int)",
	"ensure_ranges(int)",
	"erase_all_copies(text[])",
	"erase_statistics(regclass, text[], boolean)",
	"guard_tags(text[])",
	"import_tenant_part(text, int, jsonb)",
	"partition_of(text, int)",
	"purge_inboxes(text[])",
	"raise_cleaned(interval, timestamptz)",
	"refuse_known_key()",
	"remove_tenant(text, text)",
	"reopen_command(uuid)",
	"start_deletion(text, text, text, timestamptz)",
	"track_inline()",
	"turn_outcomes(interval, timestamptz)",
	"without_errors(jsonb, timestamptz)",
	"write_report(jsonb)",
}

// forOperators are the objects that only an operator's rare action needs, such as a deletion or a move. Without their
// privileges that action fails, and all other work goes on.
var forOperators = []string{
	"arriving_work",
	"projection_actions",
	"schedule_actions",
	"delete_streams(text[])",
	"import_tenant_part(text, int, jsonb)",
	"purge_inboxes(text[])",
	"remove_tenant(text, text)",
	"start_deletion(text, text, text, timestamptz)",
}

func workerObjects() []object {
	objects := []object{{"SEQUENCE", "log_position", "USAGE, SELECT"}, {"TABLE", "projection_complete", read}}
	for _, t := range Tables() {
		objects = append(objects, object{"TABLE", t.Name, t.Worker})
	}
	for _, signature := range workerFunctions {
		objects = append(objects, object{"FUNCTION", signature, "EXECUTE"})
	}
	return objects
}

// WorkerGrantsSQL returns the statements that give {role} the privileges of a worker.
func WorkerGrantsSQL() string {
	var script []string
	for _, o := range workerObjects() {
		script = append(script, fmt.Sprintf("GRANT %s ON %s {schema}.%s TO {role};", o.grant, o.kind, o.name))
	}
	return strings.Join(script, "\n")
}

// privilegePattern matches one privilege of a [Grant], and its columns.
var privilegePattern = regexp.MustCompile(`([A-Z]+)(?: \((.*?)\))?`)

// Access compares the privileges of a role with those that an App needs.
type Access struct {
	Role string
	// Appends is set if the role may append events.
	Appends bool
	// Missing has one GRANT statement for each object on which the role lacks a privilege.
	Missing []string
}

// ReadAccess returns the access of the role of db to the schema store. It ignores the privileges that only operators
// need, and the objects that the schema lacks. It reads only the catalog, in one statement.
func ReadAccess(ctx context.Context, db pgsql.DB, store string) (a Access, err error) {
	var kinds, names, privileges, columns []string
	for _, o := range workerObjects() {
		if slices.Contains(forOperators, o.name) {
			continue
		}
		for _, match := range privilegePattern.FindAllStringSubmatch(string(o.grant), -1) {
			for column := range strings.SplitSeq(match[2], ", ") {
				kinds = append(kinds, o.kind)
				names = append(names, pgsql.Quote(store)+"."+o.name)
				privileges = append(privileges, match[1])
				columns = append(columns, column)
			}
		}
	}
	err = db.QueryRow(ctx, pgsql.Expand(accessSQL, store), pgx.QueryExecModeExec, kinds, names, privileges, columns).Scan(&a.Role, &a.Appends, &a.Missing)
	return a, err
}

const accessSQL = `
SELECT current_user::text, has_table_privilege(to_regclass('{schema}.events'), 'INSERT') IS TRUE, ARRAY(
  SELECT format('GRANT %s ON %s %s TO %I;', string_agg(privilege || coalesce(' (' || nullif(col, '') || ')', ''), ', ' ORDER BY n), kind, name, current_user)
    FROM unnest($1::text[], $2::text[], $3::text[], $4::text[]) WITH ORDINALITY needed(kind, name, privilege, col, n)
   WHERE NOT CASE WHEN kind = 'FUNCTION' THEN has_function_privilege(to_regprocedure(name), privilege)
                  WHEN kind = 'SEQUENCE' THEN has_sequence_privilege(to_regclass(name), privilege)
                  WHEN col = '' THEN has_table_privilege(to_regclass(name), privilege)
                  ELSE (SELECT has_column_privilege(attrelid, attnum, privilege) FROM pg_attribute
                         WHERE attrelid = to_regclass(name) AND attname = col::name) END
   GROUP BY kind, name ORDER BY min(n))`
