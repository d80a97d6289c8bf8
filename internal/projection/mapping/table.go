package mapping

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/rowswap"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// DefaultSchema is the default schema of projection tables.
const DefaultSchema = "readmodels"

// Table holds the columns of a table and the SQL statements for it.
type Table struct {
	Schema, Name string // unquoted
	Keys, Values Columns
	// Global is set if all tenants share the rows; see [Table.WithTenants].
	Global, tenants bool
	// searched holds the columns of View.Search, and declared is View.Indexes.
	searched Columns
	declared [][]string
	// omitting holds Values as they were before [Table.KeepEmpty] changed them, or nil.
	omitting Columns

	Quoted      string
	Fingerprint string
	SelectList  string // all columns, with the table alias x
	CreateSQL   string
	LoadSQL     string
	UpsertSQL   string
	RemoveSQL   string
	GetSQL      string
	ScanSQL     string // selects all rows; callers append WHERE and ORDER BY
	CopySQL     string
	// LoadUniqueSQL is LoadSQL with one more column, for [Table.UniqueIn].
	LoadUniqueSQL string
}

// NewTable maps the key type k and the state type s to the table of one version of a view.
func NewTable(schema, name string, version int, k, s reflect.Type) (*Table, error) {
	keys, err := columnsOf(k, "key", "key "+typeName(k), true)
	if err != nil {
		return nil, err
	}
	values, err := columnsOf(s, "value", "state "+typeName(s), false)
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		for _, value := range values {
			if key.Name == value.Name {
				return nil, fmt.Errorf("%s and %s are both column %q: give one of them a different db tag", key.field, value.field, key.Name)
			}
		}
	}
	return (&Table{Keys: keys, Values: values}).At(schema, TableName(name, version)), nil
}

// NewStructTable maps the fields of the struct type row to a table. keys is the number of leading fields that form the
// primary key. A field named Value is mapped like the state of a view, so it may have several columns. The result value
// holds those columns again, for use on the Value field alone instead of on a whole row.
func NewStructTable(name string, row reflect.Type, keys int) (t *Table, value Columns, err error) {
	var all Columns
	for f := range row.Fields() {
		if f.Name != "Value" {
			c, err := newColumn(f.Type, cmp.Or(f.Tag.Get("db"), wire.ColumnName(f.Name)), "", f.Name, f.Index, len(all) < keys)
			if err != nil {
				return nil, nil, err
			}
			all = append(all, c)
			continue
		}
		if value, err = columnsOf(f.Type, "value", "state "+typeName(f.Type), false); err != nil {
			return nil, nil, err
		}
		for _, c := range value {
			if slices.ContainsFunc(all, func(other Column) bool { return other.Name == c.Name }) {
				return nil, nil, fmt.Errorf("%s: the column name %q is reserved: give the field another db tag", c.field, c.Name)
			}
			c.path = slices.Concat(f.Index, c.path)
			all = append(all, c)
		}
	}
	t = (&Table{Keys: all[:keys:keys], Values: all[keys:]}).At(DefaultSchema, name)
	return t, value, t.Lossy()
}

// At returns a Table with the same columns under another name.
func (t *Table) At(schema, name string) *Table {
	other := &Table{Schema: schema, Name: name, Keys: t.Keys, Values: t.Values, Global: t.Global, tenants: t.tenants, Quoted: pgsql.Quote(schema, name)}
	other.searched = t.searched
	other.declared = t.declared
	other.omitting = t.omitting
	other.build()
	return other
}

// TableName returns the name of the table, or of the schema, that holds one version of a projection.
func TableName(name string, version int) string { return fmt.Sprintf("%s_v%d", name, version) }

func typeName(t reflect.Type) string { return cmp.Or(t.Name(), t.String()) }

// Join joins the results of f for all columns.
func (cs Columns) Join(sep string, f func(i int, c *Column) string) string {
	out := make([]string, len(cs))
	for i := range cs {
		out[i] = f(i, &cs[i])
	}
	return strings.Join(out, sep)
}

// build sets the fingerprint and the SQL statements. The fingerprint is stored in the database, so its format must not
// change.
func (t *Table) build() {
	both := t.Columns()
	list := Columns.Join
	quoted := func(_ int, c *Column) string { return c.quoted() }
	arrays := func(i int, c *Column) string { return c.parameter(i) }
	alias := func(i int, _ *Column) string { return fmt.Sprintf("c%d", i) }
	sameKey := list(t.Keys, " AND ", func(i int, c *Column) string {
		return "x." + c.quoted() + " = " + c.KeyCast(fmt.Sprintf("u.c%d", i), t.Quoted)
	})

	t.Fingerprint = list(t.OwnKeys(), ", ", func(_ int, c *Column) string { return c.Name + " " + cmp.Or(c.FormerSQL, c.SQL) + " key" })
	for i := range t.Values {
		t.Fingerprint += ", " + t.Values[i].Name + " " + cmp.Or(t.Values[i].FormerSQL, t.Values[i].SQL)
		if t.Values[i].pointer {
			t.Fingerprint += " null"
		}
	}
	searchFingerprint, searchDeclaration := t.searchColumn()
	t.Fingerprint += searchFingerprint

	if t.tenants {
		t.Fingerprint = t.Mark() + t.Fingerprint
	}
	if t.Schema != DefaultSchema {
		t.Fingerprint += " in schema " + t.Schema
	}

	t.CreateSQL = "CREATE TABLE " + t.Quoted + " (" +
		list(t.Keys, ", ", func(_ int, c *Column) string { return c.declaration(true) })
	for i := range t.Values {
		t.CreateSQL += ", " + t.Values[i].declaration(false)
	}
	t.CreateSQL += searchDeclaration + ", PRIMARY KEY (" + list(t.Keys, ", ", quoted) + ")) WITH (fillfactor = 80)"

	selected := func(a string) string {
		return list(t.Values, "", func(_ int, c *Column) string { return ", " + c.selected(a) })
	}
	// LATERAL … LIMIT 1 forces one primary key lookup per key, regardless of the table's statistics.
	loaded := " FROM unnest(" + list(t.Keys, ", ", arrays) + ") WITH ORDINALITY AS u(" +
		list(t.Keys, ", ", alias) + ", n) CROSS JOIN LATERAL (SELECT * FROM " + t.Quoted + " x WHERE " + sameKey + " LIMIT 1) x"
	t.LoadSQL = "SELECT u.n" + selected("x") + loaded
	t.LoadUniqueSQL = "SELECT u.n" + selected("x") + ", " + rowswap.IndexesSQL(t.Quoted) + loaded

	t.UpsertSQL = "INSERT INTO " + t.Quoted + " (" + list(both, ", ", quoted) + ") SELECT " +
		list(both, ", ", func(i int, c *Column) string { return c.Cast(fmt.Sprintf("u.c%d", i)) }) +
		" FROM unnest(" + list(both, ", ", arrays) + ") AS u(" + list(both, ", ", alias) + ") ORDER BY " +
		list(t.Keys, ", ", alias) + " ON CONFLICT (" + list(t.Keys, ", ", quoted) + ") DO "
	if len(t.Values) == 0 {
		t.UpsertSQL += "NOTHING"
	} else {
		t.UpsertSQL += "UPDATE SET " + list(t.Values, ", ", func(_ int, c *Column) string { return c.quoted() + " = excluded." + c.quoted() })
	}

	t.RemoveSQL = "DELETE FROM " + t.Quoted + " AS x USING unnest(" + list(t.Keys, ", ", arrays) + ") AS u(" +
		list(t.Keys, ", ", alias) + ") WHERE " + sameKey

	t.GetSQL = "SELECT " + strings.TrimPrefix(selected("x")+", 1", ", ") + " FROM " + t.Quoted + " x WHERE " +
		list(t.Keys, " AND ", func(i int, c *Column) string {
			return "x." + c.quoted() + " = " + c.KeyCast(fmt.Sprintf("$%d::%s", i+1, c.Transport), t.Quoted)
		})
	t.SelectList = list(both, ", ", func(_ int, c *Column) string { return c.selected("x") })
	t.ScanSQL = "SELECT " + t.SelectList + " FROM " + t.Quoted + " x"
	t.CopySQL = "COPY " + t.Quoted + " (" + list(both, ", ", quoted) + ") FROM STDIN"
	if t.PerTenant() {
		t.LoadSQL = tenantsql.Own(t.LoadSQL)
		t.LoadUniqueSQL = tenantsql.Own(t.LoadUniqueSQL)
		t.UpsertSQL = tenantsql.Own(t.UpsertSQL)
		t.RemoveSQL = tenantsql.Own(t.RemoveSQL)
	}
}

// KeysSQL selects the keys of the arguments of LoadSQL, with the names and types of their columns.
func (t *Table) KeysSQL() string {
	return "SELECT " + t.Keys.Join(", ", func(i int, c *Column) string { return c.Cast("unnest("+c.parameter(i)+")") + " AS " + c.quoted() })
}

// SkipEqualRows changes UpsertSQL, so that it does not rewrite a row that already has the same values.
func (t *Table) SkipEqualRows() {
	var stored, sent []string
	for i := range t.Values {
		stored = append(stored, pgsql.Quote(t.Name)+"."+t.Values[i].quoted())
		sent = append(sent, "excluded."+t.Values[i].quoted())
	}
	if len(stored) > 0 {
		t.UpsertSQL += " WHERE ROW(" + strings.Join(stored, ", ") + ")::record *<> ROW(" + strings.Join(sent, ", ") + ")::record"
	}
}

// Fields lists the JSON fields inside the table's jsonb columns, which the fingerprint does not cover. It returns nil
// if t is nil, as it is for a handler projection.
func (t *Table) Fields() (fields []string) {
	if t == nil {
		return nil
	}
	for _, c := range t.Values {
		if c.IsDocument() {
			fields = append(fields, wire.Fields(c.Name, c.typ)...)
		}
	}
	return fields
}

// Lossy returns an error if storing a row in the table would lose data; see wire.Codec.Lossy.
func (t *Table) Lossy() (err error) {
	for _, c := range t.Columns() {
		err = errors.Join(err, c.Lossy)
	}
	return err
}

// ExplainNarrowColumn adds a remedy to err if a value may have been rejected because an earlier release created the
// table with a narrower column.
func (t *Table) ExplainNarrowColumn(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	for _, c := range t.Columns() {
		// 22003 is numeric_value_out_of_range, and 23502 is not_null_violation.
		if pg.Code == "22003" && c.FormerSQL != "" || pg.Code == "23502" && c.Nullable {
			return fmt.Errorf("projection: a value does not fit table %s: if an earlier release created it, raise the view's Version: %w", t.Quoted, err)
		}
	}
	return err
}
