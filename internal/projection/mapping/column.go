// Package mapping maps the Go types of keys and states to table columns, and builds the SQL for such a table. Packages
// projection and window share it. Package wire encodes the values of single columns.
package mapping

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Column is one column of a key or a value.
type Column struct {
	wire.Codec
	Name    string       // as written in the tag or derived from the field
	path    []int        // index path of the field; nil if the whole value is the column
	field   string       // Go name, for error messages
	pointer bool         // the field is a pointer
	typ     reflect.Type // the field's type, or its element type if it is a pointer
	words   *wordLimit   // nil unless this is the last column of a searched key or state
}

// columnsOf returns the columns of t. A struct has one column per field. Any other type has one column, whose name is
// the argument scalar.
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
		case key && (c.pointer || !c.Key):
			return nil, fmt.Errorf("%s: %s cannot be part of a key: use text, an integer, a bool, a time or a UUID", c.field, c.SQL)
		case names[c.Name] != "":
			return nil, fmt.Errorf("%s and %s are both column %q: give one of them a different db tag", names[c.Name], c.field, c.Name)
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
	var errs []error
	for f := range t.Fields() {
		fieldPath := path + "." + f.Name
		index := slices.Concat(at, f.Index)
		tag, tagged := f.Tag.Lookup("db")
		name, option, _ := strings.Cut(tag, ",")
		switch {
		case f.Anonymous && !tagged && f.Type.Kind() == reflect.Struct && !wire.IsScalar(f.Type):
			inner, err := structColumns(f.Type, fieldPath, index, key)
			columns, errs = append(columns, inner...), append(errs, err)
			continue
		case !f.IsExported():
			errs = append(errs, fmt.Errorf("%s: the field is unexported and would be lost: export it", fieldPath))
			continue
		case name == "-":
			errs = append(errs, fmt.Errorf("%s: db:\"-\" would lose the field between batches: remove the field, or store it", fieldPath))
			continue
		case name == "":
			name = wire.ColumnName(f.Name)
		}
		c, err := newColumn(f.Type, name, option, fieldPath, index, key)
		columns, errs = append(columns, c), append(errs, err)
	}
	return columns, errors.Join(errs...)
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
	return Column{Codec: w, Name: name, path: index, field: path, pointer: null, typ: t}, err
}

func (c *Column) quoted() string { return pgsql.Quote(c.Name) }

// declaration returns the column's definition for CREATE TABLE. Text keys compare by bytes, so that their order is the
// same in every database.
func (c *Column) declaration(key bool) string {
	switch {
	case key && c.Text:
		return c.quoted() + ` text COLLATE "C" NOT NULL`
	case c.pointer || c.Nullable:
		return c.quoted() + " " + c.SQL
	}
	return c.quoted() + " " + c.SQL + " NOT NULL"
}

// selected returns the SELECT expression for the column in the table named alias, cast to the type that the driver
// receives.
func (c *Column) selected(alias string) string {
	if c.Name == "" || c.Transport == c.SQL || c.SQL == "boolean" {
		return alias + "." + c.quoted()
	}
	return alias + "." + c.quoted() + "::" + c.Transport
}

// Cast converts the SQL expression expr from the type that the driver sends to the column's type.
func (c *Column) Cast(expr string) string {
	if c.Transport == c.SQL || c.SQL == "boolean" {
		return expr
	}
	return expr + "::" + c.SQL
}

// KeyCast is like [Column.Cast], for a comparison with the primary key of table. PostgreSQL uses the index only if the
// expression has exactly the column's type. If an earlier release created such columns with another type, the result
// lets PostgreSQL look up the actual type in the table's definition.
func (c *Column) KeyCast(expr, table string) string {
	if c.FormerSQL == "" {
		return c.Cast(expr)
	}
	name := "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(c.Name) + "'"
	return "(jsonb_populate_record(NULL::" + table + ", jsonb_build_object(" + name + ", " + expr + ")))." + c.quoted()
}

// Field returns the column's field in v, dereferenced if it is a pointer. For a nil pointer, ok is false.
func (c *Column) Field(v reflect.Value) (field reflect.Value, ok bool) {
	if c.path != nil {
		v = v.FieldByIndex(c.path)
	}
	if !c.pointer {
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

// NormalizeIn replaces the column's field in v with the value that the table would return. For a jsonb column, doc
// remembers the field's value from the previous call, so that unchanged parts are skipped.
func (c *Column) NormalizeIn(v reflect.Value, doc *wire.DocNode) error {
	return c.NormalizeWith(v, doc, &wire.Pass{})
}

// NormalizeWith is [Column.NormalizeIn] as a part of pass.
func (c *Column) NormalizeWith(v reflect.Value, doc *wire.DocNode, pass *wire.Pass) error {
	if c.Normalize == nil && !c.pointer && c.words == nil && !c.IsDocument() { // such as an integer
		return nil
	}
	if err := c.normalizeField(v, doc, pass); err != nil || c.words == nil {
		return err
	}
	return c.words.check(v)
}

func (c *Column) normalizeField(v reflect.Value, doc *wire.DocNode, pass *wire.Pass) error {
	field, ok := c.Field(v)
	if !ok {
		return nil
	}
	if c.path != nil {
		v = v.FieldByIndex(c.path)
	}
	if c.pointer { // copy the value pointed to before changing it, because an event may point to it too
		v.Set(wire.Detached(v))
		field = v.Elem()
	}
	var err error
	switch {
	case c.IsDocument():
		err = c.NormalizeDocument(doc, field, pass)
	case c.Normalize != nil:
		if err = c.Normalize(field); c.Nullable && errors.Is(err, wire.ErrNull) {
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
		if !c.pointer && !c.Nullable {
			return c.WrapError(errors.New("the column is NULL"))
		}
		return c.WrapError(wire.SetNull(v))
	}
	if c.pointer {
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

// Encode is like [Columns.Args], but returns a [wire.Column] for each column instead of an array.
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

// Cells prepares the scan of one row. Pass targets to Scan, and then read each column's value from cells.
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

// Normalize replaces the key v with the value that the table would return.
func (cs Columns) Normalize(v reflect.Value) error {
	for i := range cs {
		if err := cs[i].NormalizeIn(v, nil); err != nil {
			return err
		}
	}
	return nil
}

// NormalizeInput is [Columns.Normalize] for a key that a reader has passed. Its error is an [*eventstore.InvalidError].
func (cs Columns) NormalizeInput(v reflect.Value) error {
	for i := range cs {
		field, _ := cs[i].Field(v) // a key has no pointers
		err := wire.CheckSize(field)
		if err == nil && cs[i].Normalize != nil {
			err = cs[i].Normalize(field)
		}
		if err != nil {
			return cs[i].invalidKey(wire.Problem(err))
		}
	}
	return nil
}

// ExplainNarrowKey blames the key if its read failed with err because an earlier release created a narrower column.
func (cs Columns) ExplainNarrowKey(err error) error {
	if i := slices.IndexFunc(cs, func(c Column) bool { return c.FormerSQL != "" }); i >= 0 && pgsql.Is(err, "22003") { // numeric_value_out_of_range
		return cs[i].invalidKey(fmt.Errorf("the number does not fit this version's %s column", cs[i].FormerSQL))
	}
	return err
}

func (c *Column) invalidKey(err error) error {
	return &eventstore.InvalidError{Field: "key", Value: c.Name, Reason: "has an unusable value", Remedy: fmt.Sprintf("pass a valid %s: %v", c.typ, err)}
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
