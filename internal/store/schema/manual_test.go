package schema_test

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/store/schema"
)

const docsDir = "../../../docs/"

func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(docsDir + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// code formats names as a list in Markdown.
func code(names ...string) string {
	if len(names) == 0 || names[0] == "" {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}

func row(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func header(cells ...string) string {
	return row(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

func tablesByName() []schema.Table {
	return slices.SortedFunc(slices.Values(schema.Tables()), func(a, b schema.Table) int { return cmp.Compare(a.Name, b.Name) })
}

func grantList() string {
	list := header("Table", "Worker", "Reader")
	for _, t := range tablesByName() {
		list += row(code(t.Name), code(string(t.Worker)), code(string(t.Reader)))
	}
	return list
}

func columnList() string {
	list := header("Table", "Payloads", "Error texts", "Identifiers", "Metadata", "Operators' texts")
	for _, t := range tablesByName() {
		var cells []string
		for _, class := range []schema.Class{schema.Payload, schema.ErrorText, schema.Identifier, schema.Metadata, schema.OperatorText} {
			cells = append(cells, code(t.Columns.Of(class)...))
		}
		if strings.Join(cells, "") != "" {
			list += row(append([]string{code(t.Name)}, cells...)...)
		}
	}
	return list
}

// treatmentList has one row for all tables that op treats alike, unless it leaves them as they are.
func treatmentList(op schema.Operation) string {
	var treatments []schema.Treatment
	names := map[schema.Treatment][]string{}
	for _, t := range tablesByName() {
		treatment := t.Treatment(op)
		if treatment.Action == schema.Unaffected {
			continue
		}
		if names[treatment] == nil {
			treatments = append(treatments, treatment)
		}
		names[treatment] = append(names[treatment], t.Name)
	}
	slices.SortStableFunc(treatments, func(a, b schema.Treatment) int {
		return cmp.Compare(slices.Index(actions, a.Action), slices.Index(actions, b.Action))
	})
	list := header("Rows are", "Tables", "Details")
	for _, treatment := range treatments {
		list += row(capitalize(string(treatment.Action)), code(names[treatment]...), capitalize(treatment.Note))
	}
	return list
}

var actions = []schema.Action{
	schema.Deleted, schema.Redacted, schema.Shredded, schema.Reported, schema.Copied, schema.Recomputed,
	schema.Awaited, schema.Recorded, schema.NotCopied,
}

func capitalize(text string) string {
	first := min(1, len(text))
	return strings.ToUpper(text[:first]) + text[first:]
}

func TestTablesPageIsCurrent(t *testing.T) {
	t.Parallel()
	const name = "reference/tables.md"
	lists := map[string]string{"Grants": grantList(), "Columns with the application's data": columnList()}
	for _, op := range schema.Operations() {
		lists[string(op)] = treatmentList(op)
	}
	have := readPage(t, name)
	want := have
	for heading, list := range lists {
		m := regexp.MustCompile(`(?s)\n#+ ` + heading + `\n.*?\n((?:\|[^\n]*\n)+)`).FindStringSubmatchIndex(want)
		if m == nil {
			t.Fatalf("docs/%s needs a section %q with a table", name, heading)
		}
		want = want[:m[2]] + list + want[m[3]:]
	}
	if *update {
		if err := os.WriteFile(docsDir+name, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if have != want {
		onPage, declared := firstDifference(have, want)
		t.Errorf("docs/%s is outdated: run %s\n    page: %s\ndeclared: %s", name, updateCommand, onPage, declared)
	}
}

func TestFormatPageNamesEveryTable(t *testing.T) {
	t.Parallel()
	page := readPage(t, "format.md")
	for _, table := range schema.Tables() {
		if !regexp.MustCompile("`" + table.Name + "[`.]|\\{schema\\}\\." + table.Name + " ").MatchString(page) {
			t.Errorf("docs/format.md does not say what the table %s holds: add it under \"Other tables\"", table.Name)
		}
	}
}

var readerGrant = regexp.MustCompile(`(?m)^GRANT (.*) ON (daybook\..*) TO reader;$`)

func TestManualHasTheReadersGrants(t *testing.T) {
	t.Parallel()
	const roles, tenants = "operations/deployment.md", "guides/row-security.md"
	documented := map[string]schema.Grant{}
	for _, m := range readerGrant.FindAllStringSubmatch(readPage(t, roles)+readPage(t, tenants), -1) {
		for table := range strings.SplitSeq(m[2], ", ") {
			documented[strings.TrimPrefix(table, "daybook.")] = schema.Grant(m[1])
		}
	}
	remedy := fmt.Sprintf("correct the table's Reader, docs/%s or docs/%s", roles, tenants)
	for _, table := range schema.Tables() {
		if got := documented[table.Name]; got != table.Reader {
			t.Errorf("the manual grants a reader %q on %s, but the inventory declares %q: %s", got, table.Name, table.Reader, remedy)
		}
		delete(documented, table.Name)
	}
	for table := range documented {
		t.Errorf("the manual grants a reader the unknown table %s: %s", table, remedy)
	}
}
