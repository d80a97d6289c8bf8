package mapping

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/store/rowswap"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// UniqueIn returns the columns of the state that the result of [rowswap.IndexesSQL] may mention.
func (t *Table) UniqueIn(indexes string) Columns {
	return slices.DeleteFunc(slices.Clone(t.Values), func(c Column) bool {
		return !strings.Contains(indexes, strings.ReplaceAll(c.Name, `"`, `""`))
	})
}

// SwapSQL returns two statements that together do the work of UpsertSQL, also if the rows exchange unique values. The first
// takes its arguments. It passes them on in settings of the transaction, because the second can have none.
func (t *Table) SwapSQL(store string) (send, write string) {
	w := rowswap.Write{Store: store, Table: t.Quoted}
	var sets, parameters, settings, values, aliases []string
	for i, c := range t.Columns() {
		parameters = append(parameters, c.parameter(i))
		sets = append(sets, fmt.Sprintf("set_config('daybook.column%d', %s::text, true) IS NULL", i, c.parameter(i)))
		settings = append(settings, fmt.Sprintf("current_setting('daybook.column%d')::%s[]", i, c.Transport))
		aliases = append(aliases, fmt.Sprintf("c%d", i))
		values = append(values, c.Cast("u."+aliases[i])+" AS "+c.quoted())
		w.Columns = append(w.Columns, c.quoted())
	}
	list := func(items []string) string { return strings.Join(items, ", ") }
	w.Keys = w.Columns[:len(t.Keys)]
	w.Source = "(SELECT " + list(values) + " FROM unnest(" + list(settings) + ") AS u(" + list(aliases) + "))"
	w.Plain = strings.Replace(t.UpsertSQL, list(parameters), list(settings), 1)
	if write = w.SQL(); t.PerTenant() {
		write = tenantsql.Own(write)
	}
	return "SELECT " + list(sets), write
}

// parameter is the array with the column's values, if that is argument i of a statement.
func (c *Column) parameter(i int) string { return fmt.Sprintf("$%d::%s[]", i+1, c.Transport) }
