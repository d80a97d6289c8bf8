package erasure

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	inventory "github.com/daybook-go/daybook/internal/store/schema"
)

var (
	calledFunction = regexp.MustCompile(`\{schema\}\.(\w+)\(`)
	changedTable   = regexp.MustCompile(`(?s)DELETE FROM \{schema\}\.(\w+)|UPDATE \{schema\}\.(\w+)(?: \w+)?\s+SET (.*?)(?:\sWHERE\s|;)`)
	assignedColumn = regexp.MustCompile(`(?:^|,\s*)(\w+) = `)
)

// sourceOf returns the text of SQL functions, and of those that they call.
func sourceOf(t *testing.T, functions []string) (source string) {
	for i := 0; i < len(functions); i++ {
		text, err := os.ReadFile("../../postgres/schema/functions/" + functions[i] + ".sql")
		if err != nil {
			t.Fatal(err)
		}
		source += string(text)
		for _, m := range calledFunction.FindAllStringSubmatch(string(text), -1) {
			if !slices.Contains(functions, m[1]) {
				functions = append(functions, m[1])
			}
		}
	}
	return source
}

// A table that an erasure's SQL cleans must say so in the inventory, from which its new statistics derive.
func TestCleanedColumnsGetNewStatistics(t *testing.T) {
	tables := map[string]inventory.Table{}
	for _, table := range inventory.Tables() {
		tables[table.Name] = table
	}
	for op, functions := range map[inventory.Operation][]string{
		inventory.Forget:       {"erase_all_copies", "erase_results", "erase_tags", "erase_reports"},
		inventory.DeleteStream: {"delete_streams", "erase_reports"},
		inventory.DeleteTenant: {"remove_tenant", "erase_reports"},
	} {
		changes := changedTable.FindAllStringSubmatch(sourceOf(t, functions), -1)
		if len(changes) < 10 {
			t.Errorf("%s: found only %d statements", op, len(changes))
		}
		for _, m := range changes {
			table, known := tables[m[1]+m[2]]
			if !known {
				t.Errorf("%s cleans %s, which is not in the inventory", op, m[1]+m[2])
			}
			var assigned []string
			for _, a := range assignedColumn.FindAllStringSubmatch(m[3], -1) {
				assigned = append(assigned, a[1])
			}
			for class, names := range table.Columns {
				for column := range strings.FieldsSeq(names) {
					stays := m[1] == "" && !slices.Contains(assigned, column) || op != inventory.DeleteTenant && slices.Contains(namesOfStreams, column)
					if class != inventory.Label && !stays && !slices.Contains(sampledColumns(table, op), column) {
						t.Errorf("%s cleans %s.%s, but keeps its statistics: correct the table's treatment %q", op, table.Name, column, table.Treatment(op).Action)
					}
				}
			}
		}
	}
}
