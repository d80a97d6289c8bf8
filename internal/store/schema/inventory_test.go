package schema_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

var classes = []schema.Class{schema.Payload, schema.ErrorText, schema.Identifier, schema.Metadata, schema.OperatorText, schema.Secret, schema.Label}

// textColumnsSQL lists the tables of the store, each with the columns that can hold text or bytes.
const textColumnsSQL = `
SELECT c.relname::text, ARRAY(
         SELECT a.attname::text FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
           JOIN pg_type e ON e.oid = CASE WHEN t.typcategory = 'A' THEN t.typelem ELSE t.oid END
          WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
            AND (e.typcategory = 'S' OR coalesce(nullif(e.typbasetype, 0), e.oid) = ANY ('{bytea,json,jsonb,xml}'::regtype[])))
  FROM pg_class c WHERE c.relnamespace = 'daybook'::regnamespace AND c.relkind IN ('r', 'p') AND NOT c.relispartition`

// compare returns a message for each difference between the tables and the database.
func compare(t *testing.T, pool *pgxpool.Pool, tables []schema.Table) (faults []string) {
	t.Helper()
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	installed := map[string][]string{}
	var name string
	var columns []string
	rows, _ := pool.Query(t.Context(), textColumnsSQL)
	_, err := pgx.ForEachRow(rows, []any{&name, &columns}, func() error {
		installed[name] = columns
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, table := range tables {
		columns, exists := installed[table.Name]
		if !exists {
			fault("table %s is declared twice, or no migration creates it: remove the declaration, or add the migration", table.Name)
			continue
		}
		delete(installed, table.Name)
		for _, column := range table.Columns.Of(classes...) {
			i := slices.Index(columns, column)
			if i < 0 {
				fault("column %s.%s is declared twice, or is no column of text, bytes or JSON: remove it from Columns", table.Name, column)
				continue
			}
			columns = slices.Delete(columns, i, i+1)
		}
		for _, column := range columns {
			fault("column %s.%s is not declared: add it to the table's Columns in internal/store/schema, and check the table's Treatments", table.Name, column)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(installed)) {
		fault("table %s is not declared: add it to internal/store/schema, as \"Add a table\" in docs/concepts/architecture.md describes", name)
	}
	return faults
}

func TestInventoryMatchesDatabase(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for _, fault := range compare(t, pool, schema.Tables()) {
		t.Error(fault)
	}
	for _, table := range schema.Tables() {
		if table.TenantRows != "" {
			if _, err := pool.Exec(t.Context(), pgsql.Expand("SELECT FROM {schema}."+table.Name+" WHERE "+table.TenantRows, ""), "acme"); err != nil {
				t.Errorf("table %s: correct TenantRows: %v", table.Name, err)
			}
		}
		if table.Search != nil {
			if _, err := pool.Exec(t.Context(), pgsql.Expand(table.PayloadsSQL("")+" UNION ALL "+table.PayloadsSQL("'acme'"), "")); err != nil {
				t.Errorf("table %s: correct Search: %v", table.Name, err)
			}
		}
	}
}

func TestVersionIsThatOfTheLastMigration(t *testing.T) {
	t.Parallel()
	if last := len(readFiles(t, migrationsDir)); schema.Version != last {
		t.Errorf("schema.Version is %d: set it to %d", schema.Version, last)
	}
}

func TestCompareFindsFaults(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	_, err := pool.Exec(t.Context(), `
CREATE TABLE daybook.notes (n int);
ALTER TABLE daybook.epochs ADD a text, ADD b bytea[], ADD c jsonb, ADD d json, ADD e varchar(3), ADD f int[];
ALTER TABLE daybook.timers DROP does;
DROP TABLE daybook.suspects`)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"epochs.a is not declared", "epochs.b is not declared", "epochs.c is not declared", "epochs.d is not declared", "epochs.e is not declared",
		"table suspects is declared twice, or no migration creates it", "timers.does is declared twice, or is no column", "table notes is not declared",
	}
	got := strings.Join(compare(t, pool, schema.Tables()), "\n")
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("no fault says %q:\n%s", text, got)
		}
	}
	if strings.Contains(got, "epochs.f") {
		t.Errorf("a column of numbers needs no class:\n%s", got)
	}
}

// incomplete returns a message for each question that a declaration leaves open.
func incomplete(table schema.Table) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	if table.Owner == "" || table.Worker == "" {
		fault("set Owner and Worker")
	}
	if (table.TenantRows == "") == (table.Shared == "") {
		fault("set either TenantRows or Shared")
	}
	hasPayloads := len(table.Columns.Of(schema.Payload)) > 0
	if hasPayloads && (table.Search == nil) == (table.NotSearched == "") {
		fault("it has payloads: set either Search or NotSearched")
	}
	hasValues := len(table.Columns.Of(schema.Payload, schema.ErrorText)) > 0
	for _, op := range schema.Operations() {
		_, listed := table.Treatments[op]
		erases := op != schema.Move && op != schema.Adoption
		treatment := table.Treatment(op)
		needsReason := treatment.Action == schema.Unaffected || treatment.Action == schema.NotCopied
		switch {
		case !listed && op != schema.Adoption && (table.Shared == "" || erases && hasValues):
			fault("add %q to Treatments", op)
		case treatment.Action == "" || needsReason && treatment.Note == "":
			fault("%q needs an action, and a reason if it leaves the rows alone", op)
		}
	}
	return faults
}

func TestDeclarationsAreComplete(t *testing.T) {
	t.Parallel()
	for _, table := range schema.Tables() {
		for _, fault := range incomplete(table) {
			t.Errorf("table %s: %s", table.Name, fault)
		}
	}
}

func TestIncompleteFindsFaults(t *testing.T) {
	t.Parallel()
	for want, table := range map[string]schema.Table{
		"set Owner":                   {Shared: "why"},
		"either TenantRows or Shared": {},
		"either Search or":            {Columns: schema.Columns{schema.Payload: "data"}},
		`add "Move"`:                  {TenantRows: "tenant = $1"},
		`add "Stream deletion"`:       {Shared: "why", Columns: schema.Columns{schema.ErrorText: "error"}},
		`"Forget" needs an action`:    {Shared: "why", Treatments: schema.Treatments{schema.Forget: {Action: schema.Unaffected}}},
	} {
		if got := strings.Join(incomplete(table), "\n"); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
