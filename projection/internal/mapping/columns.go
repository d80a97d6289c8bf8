package mapping

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Columns are the columns of a key, a state or a whole row.
type Columns []Column

// Args encodes n values as the arguments of a statement, one array per column. On error, index identifies the value
// that failed.
func (cs Columns) Args(n int, at func(int) reflect.Value) (args []any, index int, err error) {
	columns, index, err := cs.Encode(n, at)
	for _, data := range columns {
		args = append(args, data.Values())
	}
	return args, index, err
}

// Encode is like [Columns.Args], but returns the columns in their wire form.
func (cs Columns) Encode(n int, at func(int) reflect.Value) (columns []wire.Column, index int, err error) {
	for i := range cs {
		data := cs[i].NewColumn(n)
		for j := range n {
			if err := cs[i].collect(at(j), data); err != nil {
				return nil, j, err
			}
		}
		columns = append(columns, data)
	}
	return columns, 0, nil
}

// Cells returns one cell per column, and the targets that scan a row into the cells.
func (cs Columns) Cells() (cells []wire.Cell, targets []any) {
	for i := range cs {
		c := cs[i].NewCell()
		cells, targets = append(cells, c), append(targets, c.Target())
	}
	return cells, targets
}

// Restore decodes cells into v.
func (cs Columns) Restore(cells []wire.Cell, v reflect.Value) error {
	for i := range cs {
		if err := cs[i].restore(v, cells[i]); err != nil {
			return err
		}
	}
	return nil
}

// Settle normalizes the key v to the value that the table would return.
func (cs Columns) Settle(v reflect.Value) error {
	for i := range cs {
		if err := cs[i].SettleIn(v, nil); err != nil {
			return err
		}
	}
	return nil
}

// Same reports whether two values are equal or have the same stored form.
func (cs Columns) Same(a, b reflect.Value) bool {
	stored := func(v reflect.Value) []byte {
		columns, _, err := cs.Encode(1, func(int) reflect.Value { return v })
		if err != nil {
			return nil
		}
		return wire.CopyText(columns, 1)
	}
	return reflect.DeepEqual(a.Interface(), b.Interface()) || slices.Equal(stored(a), stored(b))
}
