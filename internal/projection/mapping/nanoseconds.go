package mapping

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/projection/wire"
)

// nanosecondsSuffix ends the name of the column that holds the nanoseconds of a time column.
const nanosecondsSuffix = "$ns"

// KeepNanoseconds adds a column for each time column of the state, after all others, so that times read back unchanged.
func (t *Table) KeepNanoseconds() error {
	own := len(t.Values)
	for i := range own {
		c := &t.Values[i]
		if c.typ != reflect.TypeFor[time.Time]() || c.SQL != "timestamptz" {
			continue
		}
		rest := Column{Name: c.Name + nanosecondsSuffix, path: c.path, field: c.field, typ: c.typ}
		if len(rest.Name) > 63 || slices.ContainsFunc(t.Values, func(other Column) bool { return other.Name == rest.Name }) {
			return fmt.Errorf("%s: its nanoseconds need the column %q, which is taken or longer than 63 bytes: give the field another db tag", c.field, rest.Name)
		}
		c.Codec, rest.Codec = wire.ExactTime()
		t.Values = append(t.Values, rest)
	}
	if len(t.Values) > own {
		t.build()
	}
	return nil
}

// holdsNanoseconds reports whether [Table.KeepNanoseconds] has added c. Queries cannot name such a column.
func (c *Column) holdsNanoseconds() bool {
	return c.typ == reflect.TypeFor[time.Time]() && c.SQL == "bigint"
}
