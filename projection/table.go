package projection

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// table is where a view's rows are, and every statement on it.
type table struct {
	schema, name string // unquoted
	keys, values []part

	quoted      string
	fingerprint string
	create      string
	load        string
	upsert      string
	remove      string
	get         string
	scan        string // all columns, before WHERE and ORDER BY
	copy        string
}

func newTable(schema, name string, version int, k, s reflect.Type) (*table, error) {
	keys, err := partsOf(k, "key", "key "+typeName(k), true)
	if err != nil {
		return nil, err
	}
	values, err := partsOf(s, "value", "state "+typeName(s), false)
	if err != nil {
		return nil, err
	}
	for _, kp := range keys {
		for _, vp := range values {
			if kp.name == vp.name {
				return nil, fmt.Errorf("%s and %s are both column %q: give one another db tag", kp.field, vp.field, kp.name)
			}
		}
	}
	return (&table{keys: keys, values: values}).at(schema, tableName(name, version)), nil
}

// at returns the statements for the same columns in another table.
func (t *table) at(schema, name string) *table {
	other := &table{schema: schema, name: name, keys: t.keys, values: t.values, quoted: pgsql.Quote(schema, name)}
	other.build()
	return other
}

func tableName(name string, version int) string { return fmt.Sprintf("%s_v%d", name, version) }

func typeName(t reflect.Type) string {
	if t.Name() == "" {
		return t.String()
	}
	return t.Name()
}

func (t *table) build() {
	both := t.columns()
	list := func(parts []part, sep string, f func(i int, p *part) string) string {
		out := make([]string, len(parts))
		for i := range parts {
			out[i] = f(i, &parts[i])
		}
		return strings.Join(out, sep)
	}
	quoted := func(_ int, p *part) string { return p.quoted() }
	arrays := func(i int, p *part) string { return fmt.Sprintf("$%d::%s[]", i+1, p.Transport) }
	alias := func(i int, _ *part) string { return fmt.Sprintf("c%d", i) }
	sameKey := list(t.keys, " AND ", func(i int, p *part) string {
		return "x." + p.quoted() + " = " + p.keyCast(fmt.Sprintf("u.c%d", i), t.quoted)
	})

	t.fingerprint = list(t.keys, ", ", func(_ int, p *part) string { return p.name + " " + cmp.Or(p.FormerSQL, p.SQL) + " key" })
	for i := range t.values {
		t.fingerprint += ", " + t.values[i].name + " " + cmp.Or(t.values[i].FormerSQL, t.values[i].SQL)
		if t.values[i].null {
			t.fingerprint += " null"
		}
	}

	if t.schema != defaultSchema {
		t.fingerprint += " in schema " + t.schema
	}

	t.create = "CREATE TABLE " + t.quoted + " (" +
		list(t.keys, ", ", func(_ int, p *part) string { return p.declaration(true) })
	for i := range t.values {
		t.create += ", " + t.values[i].declaration(false)
	}
	t.create += ", PRIMARY KEY (" + list(t.keys, ", ", quoted) + ")) WITH (fillfactor = 80)"

	selected := func(a string) string {
		return list(t.values, "", func(_ int, p *part) string { return ", " + p.selected(a) })
	}
	// LATERAL … LIMIT 1 is a probe of the primary key per key, whatever the statistics say.
	t.load = "SELECT u.n" + selected("x") + " FROM unnest(" + list(t.keys, ", ", arrays) + ") WITH ORDINALITY AS u(" +
		list(t.keys, ", ", alias) + ", n) CROSS JOIN LATERAL (SELECT * FROM " + t.quoted + " x WHERE " + sameKey + " LIMIT 1) x"

	t.upsert = "INSERT INTO " + t.quoted + " (" + list(both, ", ", quoted) + ") SELECT " +
		list(both, ", ", func(i int, p *part) string { return p.cast(fmt.Sprintf("u.c%d", i)) }) +
		" FROM unnest(" + list(both, ", ", arrays) + ") AS u(" + list(both, ", ", alias) + ") ORDER BY " +
		list(t.keys, ", ", alias) + " ON CONFLICT (" + list(t.keys, ", ", quoted) + ") DO "
	if len(t.values) == 0 {
		t.upsert += "NOTHING"
	} else {
		t.upsert += "UPDATE SET " + list(t.values, ", ", func(_ int, p *part) string { return p.quoted() + " = excluded." + p.quoted() })
	}

	t.remove = "DELETE FROM " + t.quoted + " AS x USING unnest(" + list(t.keys, ", ", arrays) + ") AS u(" +
		list(t.keys, ", ", alias) + ") WHERE " + sameKey

	t.get = "SELECT " + strings.TrimPrefix(selected("x")+", 1", ", ") + " FROM " + t.quoted + " x WHERE " +
		list(t.keys, " AND ", func(i int, p *part) string {
			return "x." + p.quoted() + " = " + p.keyCast(fmt.Sprintf("$%d::%s", i+1, p.Transport), t.quoted)
		})
	t.scan = "SELECT " + list(both, ", ", func(_ int, p *part) string { return p.selected("x") }) + " FROM " + t.quoted + " x"
	t.copy = "COPY " + t.quoted + " (" + list(both, ", ", quoted) + ") FROM STDIN"
}

// collectAll encodes parts of each of vs as arguments of a statement. On an error index says which of vs it was.
func collectAll(parts []part, n int, at func(int) reflect.Value) (args []any, index int, err error) {
	columns, index, err := encodeAll(parts, n, at)
	for _, data := range columns {
		args = append(args, data.Values())
	}
	return args, index, err
}

func encodeAll(parts []part, n int, at func(int) reflect.Value) (columns []wire.Column, index int, err error) {
	for i := range parts {
		data := parts[i].NewColumn(n)
		for j := range n {
			if err := parts[i].collect(at(j), data); err != nil {
				return nil, j, err
			}
		}
		columns = append(columns, data)
	}
	return columns, 0, nil
}

func cellsFor(parts []part) (cells []wire.Cell, targets []any) {
	for i := range parts {
		c := parts[i].NewCell()
		cells, targets = append(cells, c), append(targets, c.Target())
	}
	return cells, targets
}

func restoreAll(parts []part, cells []wire.Cell, v reflect.Value) error {
	for i := range parts {
		if err := parts[i].restore(v, cells[i]); err != nil {
			return err
		}
	}
	return nil
}

// settleAll settles a key, which has no documents.
func settleAll(parts []part, v reflect.Value) error {
	for i := range parts {
		if err := parts[i].settleIn(v, nil); err != nil {
			return err
		}
	}
	return nil
}

// fields lists the paths in the jsonb columns, which the fingerprint does not cover. T is nil for handlers.
func (t *table) fields() (fields []string) {
	if t == nil {
		return nil
	}
	for _, p := range t.values {
		if p.IsDocument() {
			fields = append(fields, wire.Fields(p.name, p.typ)...)
		}
	}
	return fields
}

// lossy returns why the table should not be created; see wire.Codec.Lossy.
func (t *table) lossy() (err error) {
	for _, p := range slices.Concat(t.keys, t.values) {
		err = errors.Join(err, p.Lossy)
	}
	return err
}

// narrowColumn adds the remedy to the error for a value that only a table of an earlier release cannot hold.
func (t *table) narrowColumn(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	for _, p := range slices.Concat(t.keys, t.values) {
		// numeric_value_out_of_range, not_null_violation
		if pg.Code == "22003" && p.FormerSQL != "" || pg.Code == "23502" && p.Nullable {
			return fmt.Errorf("projection: a value does not fit table %s: if an earlier release created it, raise the view's Version: %w", t.quoted, err)
		}
	}
	return err
}
