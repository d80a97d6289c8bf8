package projection

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// part is one column of a key or a value.
type part struct {
	wire.Codec
	name  string       // as written in the tag or derived from the field
	path  []int        // of the field; nil when the value itself is the column
	field string       // for errors
	null  bool         // a pointer
	typ   reflect.Type // without that pointer
}

// partsOf lists the columns of t: a scalar is one column called scalar, a struct a column per field.
func partsOf(t reflect.Type, scalar, path string, key bool) ([]part, error) {
	var parts []part
	var err error
	if wire.IsScalar(t) {
		var p part
		p, err = partFor(t, scalar, "", path, nil, key)
		parts = []part{p}
	} else if parts, err = structParts(t, path, nil, key); err != nil {
		if w, ok := wire.ForMethods(t, path); ok {
			parts, err = []part{{Codec: w, name: scalar, field: path, typ: t}}, nil
		}
	}
	if err != nil {
		return nil, err
	}
	names := map[string]string{}
	for _, p := range parts {
		switch {
		case key && (p.null || !p.Key):
			return nil, fmt.Errorf("%s: %s cannot be part of a key: use text, an integer, a bool, a time or a UUID", p.field, p.SQL)
		case names[p.name] != "":
			return nil, fmt.Errorf("%s and %s are both column %q: give one another db tag", names[p.name], p.field, p.name)
		case len(p.name) > 63 || p.name == "" || wire.CheckText(p.name) != nil:
			return nil, fmt.Errorf("%s: column name %q: want 1 to 63 bytes of text", p.field, p.name)
		}
		names[p.name] = p.field
	}
	if key && len(parts) == 0 {
		return nil, fmt.Errorf("%s: a key needs at least one field", path)
	}
	return parts, nil
}

func structParts(t reflect.Type, path string, at []int, key bool) ([]part, error) {
	var parts []part
	var faults []error
	for f := range t.Fields() {
		here := path + "." + f.Name
		index := append(append([]int{}, at...), f.Index...)
		tag, tagged := f.Tag.Lookup("db")
		name, option, _ := strings.Cut(tag, ",")
		switch {
		case f.Anonymous && !tagged && f.Type.Kind() == reflect.Struct && !wire.IsScalar(f.Type):
			inner, err := structParts(f.Type, here, index, key)
			parts, faults = append(parts, inner...), append(faults, err)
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
		p, err := partFor(f.Type, name, option, here, index, key)
		parts, faults = append(parts, p), append(faults, err)
	}
	return parts, errors.Join(faults...)
}

func partFor(t reflect.Type, name, option, path string, index []int, key bool) (part, error) {
	null := t.Kind() == reflect.Pointer
	if null {
		t = t.Elem()
	}
	choose := wire.For
	if key {
		choose = wire.ForKey
	}
	w, err := choose(t, option, path)
	return part{Codec: w, name: name, path: index, field: path, null: null, typ: t}, err
}

func (p *part) quoted() string { return pgsql.Quote(p.name) }

// declaration is the column in CREATE TABLE. Keys compare by bytes, so that their order is the same in every database.
func (p *part) declaration(key bool) string {
	switch {
	case key && p.Text:
		return p.quoted() + ` text COLLATE "C" NOT NULL`
	case p.null || p.Nullable:
		return p.quoted() + " " + p.SQL
	}
	return p.quoted() + " " + p.SQL + " NOT NULL"
}

// selected is the column of table alias in a SELECT, as the type that travels.
func (p *part) selected(alias string) string {
	if p.name == "" || p.Transport == p.SQL || p.SQL == "boolean" {
		return alias + "." + p.quoted()
	}
	return alias + "." + p.quoted() + "::" + p.Transport
}

// cast makes an expression of the type that travels one of the column's type.
func (p *part) cast(expr string) string {
	if p.Transport == p.SQL || p.SQL == "boolean" {
		return expr
	}
	return expr + "::" + p.SQL
}

// keyCast is cast for a comparison with the primary key of table. The index is used only if the expression has the
// column's own type, so where that type varies it is taken from the table's row type.
func (p *part) keyCast(expr, table string) string {
	if p.FormerSQL == "" {
		return p.cast(expr)
	}
	name := "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(p.name) + "'"
	return "(jsonb_populate_record(NULL::" + table + ", jsonb_build_object(" + name + ", " + expr + ")))." + p.quoted()
}

// in is the part's field in v; for a nil pointer ok is false.
func (p *part) in(v reflect.Value) (field reflect.Value, ok bool) {
	if p.path != nil {
		v = v.FieldByIndex(p.path)
	}
	if !p.null {
		return v, true
	}
	if v.IsNil() {
		return v, false
	}
	return v.Elem(), true
}

func (p *part) collect(v reflect.Value, into wire.Column) error {
	field, ok := p.in(v)
	if !ok {
		into.AddNull()
		return nil
	}
	return p.named(into.Add(field))
}

// settleIn makes the part's field in v what the table would return. Doc is the field's state from the previous call.
func (p *part) settleIn(v reflect.Value, doc *wire.DocNode) error {
	field, ok := p.in(v)
	if !ok {
		return nil
	}
	if p.path != nil {
		v = v.FieldByIndex(p.path)
	}
	if p.null { // what the pointer points to may be shared with an event
		v.Set(wire.Detached(v))
		field = v.Elem()
	}
	var err error
	switch {
	case p.IsDocument():
		err = p.SettleDocument(doc, field)
	case p.Settle != nil:
		if err = p.Settle(field); p.Nullable && errors.Is(err, wire.ErrNull) {
			err = wire.SetNull(v)
		}
	}
	return p.named(err)
}

func (p *part) restore(v reflect.Value, c wire.Cell) error {
	if p.path != nil {
		v = v.FieldByIndex(p.path)
	}
	if c.IsNull() {
		if !p.null && !p.Nullable {
			return p.named(errors.New("the column is NULL"))
		}
		return p.named(wire.SetNull(v))
	}
	if p.null {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	return p.named(c.Store(v))
}

func (p *part) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("projection: column %q: %w", p.name, err)
}
