package projection

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/projection/internal/extension"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// structTable is a table whose key and values are the fields of one struct.
type structTable struct {
	*table
	value []part // of the field Value, relative to that field
}

// NewExtensionTable maps the fields of a struct type to the columns of a table. The first keys fields are the primary
// key. A field named Value is mapped like the state of a [View]. It exists for package window, not for applications.
func NewExtensionTable(name string, row reflect.Type, keys int) (_ *structTable, err error) {
	var all, value []part
	for f := range row.Fields() {
		if f.Name != "Value" {
			p, err := partFor(f.Type, cmp.Or(f.Tag.Get("db"), wire.ColumnName(f.Name)), "", f.Name, f.Index, len(all) < keys)
			if err != nil {
				return nil, err
			}
			all = append(all, p)
			continue
		}
		if value, err = partsOf(f.Type, "value", "state "+typeName(f.Type), false); err != nil {
			return nil, err
		}
		for _, p := range value {
			if slices.ContainsFunc(all, func(other part) bool { return other.name == p.name }) {
				return nil, fmt.Errorf("%s: the column name %q is reserved: give the field another db tag", p.field, p.name)
			}
			p.path = slices.Concat(f.Index, p.path)
			all = append(all, p)
		}
	}
	t := (&table{keys: all[:keys:keys], values: all[keys:]}).at(defaultSchema, name)
	return &structTable{t, value}, t.lossy()
}

// Shape lists the columns and the fields of jsonb columns.
func (t structTable) Shape() []string {
	return append([]string{t.fingerprint}, slices.Sorted(slices.Values(t.fields()))...)
}

// In returns the SQL for the table in a schema.
func (t structTable) In(schema string) extension.Statements {
	var columns []string
	for _, p := range t.columns() {
		columns = append(columns, p.selected("x"))
	}
	at := t.at(schema, t.name)
	return extension.Statements{Name: at.quoted, Columns: strings.Join(columns, ", "), Create: at.create, Upsert: at.upsert, Remove: at.remove}
}

// Args encodes a slice of structs for Statements.Upsert, or only their keys for Statements.Remove.
func (t structTable) Args(slice reflect.Value, keysOnly bool) (args []any, err error) {
	defer recovered("encoding a row of "+t.name, &err)
	parts := t.keys
	if !keysOnly {
		parts = t.columns()
	}
	args, _, err = collectAll(parts, slice.Len(), slice.Index)
	return args, err
}

// Scan decodes each row into the struct dst and calls each, until that returns false.
func (t structTable) Scan(rows pgx.Rows, dst reflect.Value, each func() bool) error {
	return t.scanCells(rows, dst, func([]wire.Cell) bool { return each() })
}

func (t structTable) scanCells(rows pgx.Rows, dst reflect.Value, each func([]wire.Cell) bool) error {
	parts, action := t.columns(), "reading a row of "+t.name
	cells, targets := cellsFor(parts)
	decode := func() (err error) {
		defer recovered(action, &err)
		if err := rows.Scan(targets...); err != nil {
			return err
		}
		dst.SetZero()
		return restoreAll(parts, cells, dst)
	}
	for rows.Next() {
		if err := decode(); err != nil || !each(cells) {
			return err
		}
	}
	return rows.Err()
}

// Same reports whether two addressable values of the field Value are equal, or would be stored alike.
func (t structTable) Same(a, b reflect.Value) bool { return sameValues(t.value, a, b) }

// Settler returns a function for one row that changes its Value to the one that the table would return.
func (t structTable) Settler() func(reflect.Value) error {
	var r row[struct{}] // holds the state of the documents
	return func(value reflect.Value) error {
		for i := range t.value {
			if err := t.value[i].settleIn(value, r.doc(t.value, i)); err != nil {
				return err
			}
		}
		return nil
	}
}

// Find appends one page to the slice dst and returns the cursor of the next page.
func (t structTable) Find(ctx context.Context, db Querier, schema string, q Query, dst reflect.Value) (next string, err error) {
	s, err := newSearch(t.table, q)
	if err != nil {
		return "", err
	}
	var cursor string
	row := reflect.New(dst.Type().Elem()).Elem()
	err = query(ctx, db, func(rows pgx.Rows) error {
		return t.scanCells(rows, row, func(cells []wire.Cell) bool {
			if dst.Len() == s.limit {
				next = cursor
			} else if dst.Set(reflect.Append(dst, row)); dst.Len() == s.limit {
				cursor = s.Cursor(cells)
			}
			return true
		})
	}, t.at(schema, t.name).scan+s.clauses, s.Args...)
	return next, err
}
