package mapping

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/projection/wire"
)

// KeepEmpty makes the documents of the state keep the empty lists and maps that omitempty would drop.
func (t *Table) KeepEmpty() {
	before := slices.Clone(t.Values)
	for i := range t.Values {
		// A column that loses fields can hold values that encoding/json does not visit.
		if c := &t.Values[i]; c.Lossy == nil && c.KeepEmpty(c.typ) {
			t.omitting = before
		}
	}
}

// KeepsEmpty reports whether [Table.KeepEmpty] has changed a column. An earlier release may then have stored the same state
// in another form.
func (t *Table) KeepsEmpty() bool { return t.omitting != nil }

// SameState is [Columns.Same] for two states. It ignores what [Table.KeepEmpty] adds.
func (t *Table) SameState(a, b reflect.Value) bool {
	if t.KeepsEmpty() {
		return t.omitting.Same(a, b)
	}
	return t.Values.Same(a, b)
}

// ExceedsSearch reports whether the column refuses the state v for its searched text, which may be in other columns.
func (c *Column) ExceedsSearch(v reflect.Value) bool {
	return c.words != nil && c.words.check(v) != nil
}

// Locate names the part of the state v that the column cannot hold, as in "state Order.Lines[].Note".
func (c *Column) Locate(v reflect.Value) string {
	if field, ok := c.Field(v); ok && c.IsDocument() {
		return c.field + wire.Locate(field)
	}
	return c.field
}
