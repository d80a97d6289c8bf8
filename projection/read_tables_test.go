package projection

import (
	"strconv"
	"testing"
)

func TestCacheOfTablesIsBounded(t *testing.T) {
	t.Parallel()
	var cache tableCache
	for n := range 2*maxReadTables + 1 {
		view := View[string, int64]{Name: "balance", Version: 1, Schema: "s" + strconv.Itoa(n)}
		first, err := cache.tableOf(view.untyped())
		if err != nil || first.Schema != view.Schema {
			t.Fatalf("schema %s: got %+v, %v", view.Schema, first, err)
		}
		if again, _ := cache.tableOf(view.untyped()); again != first {
			t.Fatalf("the table in schema %s was built twice", view.Schema)
		}
	}
	size := 0
	for range cache.tables.Range {
		size++
	}
	if size > maxReadTables {
		t.Errorf("the cache has %d tables, want at most %d", size, maxReadTables)
	}
}
