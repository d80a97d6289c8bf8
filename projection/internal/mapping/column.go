// Package mapping maps the Go types of keys and states to table columns, and builds the SQL for such a table. Packages
// projection and window share it. Package wire encodes the values of single columns.
package mapping

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Column is one column of a key or a value.
type Column struct {
	wire.Codec
	Name  string       // as written in the tag or derived from the field
	path  []int        // of the field; nil when the value itself is the column
	field string       // for errors
	null  bool         // a pointer
	typ   reflect.Type // without that pointer
}

// columnsOf lists the columns of t: a scalar is one column called scalar, a struct a column per field.
func columnsOf(t reflect.Type, scalar, path string, key bool) (Columns, error) {
	var columns Columns
	var err error
	if wire.IsScalar(t) {
		var c Column
		c, err = newColumn(t, scalar, "", path, nil, key)
		columns = Columns{c}
	} else if columns, err = structColumns(t, path, nil, key); err != nil {
		if w, ok := wire.ForMethods(t, path); ok {
			columns, err = Columns{{Codec: w, Name: scalar, field: path, typ: t}}, nil
		}
	}
	if err != nil {
		return nil, err
	}
	names := map[string]string{}
	for _, c := range columns {
		switch {
		case key && (c.null || !c.Key):
			return nil, fmt.Errorf("%s: %s cannot be part of a key: use text, an integer, a bool, a time or a UUID", c.field, c.SQL)
		case names[c.Name] != "":
			return nil, fmt.Errorf("%s and %s are both column %q: give one another db tag", names[c.Name], c.field, c.Name)
		case len(c.Name) > 63 || c.Name == "" || wire.CheckText(c.Name) != nil:
			return nil, fmt.Errorf("%s: column name %q: want 1 to 63 bytes of text", c.field, c.Name)
		}
		names[c.Name] = c.field
	}
	if key && len(columns) == 0 {
		return nil, fmt.Errorf("%s: a key needs at least one field", path)
	}
	return columns, nil
}

func structColumns(t reflect.Type, path string, at []int, key bool) (Columns, error) {
	var columns Columns
	var faults []error
	for f := range t.Fields() {
		here := path + "." + f.Name
		index := append(append([]int{}, at...), f.Index...)
		tag, tagged := f.Tag.Lookup("db")
		name, option, _ := strings.Cut(tag, ",")
		switch {
		case f.Anonymous && !tagged && f.Type.Kind() == reflect.Struct && !wire.IsScalar(f.Type):
			inner, err := structColumns(f.Type, here, index, key)
			columns, faults = append(columns, inner...), append(faults, err)
			continue
		case !f.IsExported():
			faults = append(faults, fmt.Errorf("%s: the field is unexported and would be lost: export it", here))
			continue
		case name == "-":
			faults = append(faults, fmt.Errorf("%s: db:\"-\" would lose the field between batches: remove the field, or store it", here))
			continue
		case name == "":
			name = wire.ColumnName(f.Name)
		}
		c, err := newColumn(f.Type, name, option, here, index, key)
		columns, faults = append(columns, c), append(faults, err)
	}
	return columns, errors.Join(faults...)
}

func newColumn(t reflect.Type, name, option, path string, index []int, key bool) (Column, error) {
	null := t.Kind() == reflect.Pointer
	if null {
		t = t.Elem()
	}
	choose := wire.For
	if key {
		choose = wire.ForKey
	}
	w, err := choose(t, option, path)
	return Column{Codec: w, Name: name, path: index, field: path, null: null, typ: t}, err
}

func (c *Column) quoted() string { return pgsql.Quote(c.Name) }

// declaration is the column in CREATE TABLE. Keys compare by bytes, so that their order is the same in every database.
func (c *Column) declaration(key bool) string {
	switch {
	case key && c.Text:
		return c.quoted() + ` text COLLATE "C" NOT NULL`
	case c.null || c.Nullable:
		return c.quoted() + " " + c.SQL
	}
	return c.quoted() + " " + c.SQL + " NOT NULL"
}

// selected is the column of table alias in a SELECT, as the type that travels.
func (c *Column) selected(alias string) string {
	if c.Name == "" || c.Transport == c.SQL || c.SQL == "boolean" {
		return alias + "." + c.quoted()
	}
	return alias + "." + c.quoted() + "::" + c.Transport
}

// Cast makes an expression of the type that travels one of the column's type.
func (c *Column) Cast(expr string) string {
	if c.Transport == c.SQL || c.SQL == "boolean" {
		return expr
	}
	return expr + "::" + c.SQL
}

// KeyCast is [Column.Cast] for a comparison with the primary key of table. The index is used only if the expression has the
// column's own type, so where that type varies it is taken from the table's row type.
func (c *Column) KeyCast(expr, table string) string {
	if c.FormerSQL == "" {
		return c.Cast(expr)
	}
	name := "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(c.Name) + "'"
	return "(jsonb_populate_record(NULL::" + table + ", jsonb_build_object(" + name + ", " + expr + ")))." + c.quoted()
}

// Field is the column's field in v; for a nil pointer ok is false.
func (c *Column) Field(v reflect.Value) (field reflect.Value, ok bool) {
	if c.path != nil {
		v = v.FieldByIndex(c.path)
	}
	if !c.null {
		return v, true
	}
	if v.IsNil() {
		return v, false
	}
	return v.Elem(), true
}

func (c *Column) collect(v reflect.Value, into wire.Column) error {
	field, ok := c.Field(v)
	if !ok {
		into.AddNull()
		return nil
	}
	return c.WrapError(into.Add(field))
}

// SettleIn makes the column's field in v what the table would return. Doc is the field's state from the previous call.
func (c *Column) SettleIn(v reflect.Value, doc *wire.DocNode) error {
	field, ok := c.Field(v)
	if !ok {
		return nil
	}
	if c.path != nil {
		v = v.FieldByIndex(c.path)
	}
	if c.null { // what the pointer points to may be shared with an event
		v.Set(wire.Detached(v))
		field = v.Elem()
	}
	var err error
	switch {
	case c.IsDocument():
		err = c.SettleDocument(doc, field)
	case c.Settle != nil:
		if err = c.Settle(field); c.Nullable && errors.Is(err, wire.ErrNull) {
			err = wire.SetNull(v)
		}
	}
	return c.WrapError(err)
}

func (c *Column) restore(v reflect.Value, cell wire.Cell) error {
	if c.path != nil {
		v = v.FieldByIndex(c.path)
	}
	if cell.IsNull() {
		if !c.null && !c.Nullable {
			return c.WrapError(errors.New("the column is NULL"))
		}
		return c.WrapError(wire.SetNull(v))
	}
	if c.null {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	return c.WrapError(cell.Store(v))
}

// WrapError adds the name of the column to err. It returns nil for nil.
func (c *Column) WrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("projection: column %q: %w", c.Name, err)
}
