package projection

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/daybook-go/daybook/internal/projection/mapping"
)

// maxReadTables bounds the cache for a program that makes views at run time, such as one for each schema.
const maxReadTables = 1024

// readTables has the tables of the views that are read. A view is a value, so it cannot remember its table.
var readTables tableCache

// tableCache maps a tableDefinition to its *mapping.Table. It starts again when it is full.
type tableCache struct {
	tables sync.Map
	added  atomic.Int64
}

// tableDefinition has everything that [untypedView.table] depends on.
type tableDefinition struct {
	schema, name, lists      string
	version                  int
	row                      reflect.Type
	global, followsAggregate bool
}

// tableOf returns the view's table, which the caller must not change.
func (c *tableCache) tableOf(v *untypedView) (*mapping.Table, error) {
	key := tableDefinition{v.schema, v.name, fmt.Sprintf("%q%q", v.search, v.indexes), v.version, v.rowType(), v.global, v.followsAggregate()}
	if t, ok := c.tables.Load(key); ok {
		return t.(*mapping.Table), nil
	}
	t, err := v.table()
	if err != nil {
		return nil, err
	}
	if c.added.Add(1)%maxReadTables == 0 {
		c.tables.Clear()
	}
	c.tables.Store(key, t)
	return t, nil
}
