package viewcheck

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Table describes a view's table. Its statements use the alias x for the stored row.
type Table struct {
	Name         string // quoted
	Keys, Values []Column
	PerTenant    bool // the first key column is the tenant
	Fingerprint  string
	// KeepsEmpty is set if documents have empty lists or maps that an earlier release left out. That is no difference.
	KeepsEmpty bool

	tenant string // unless empty, sizeSQL and keysSQL select only its rows
}

// Column describes one column of a [Table].
type Column struct {
	Name string // unquoted
	// Type is the column's SQL type. Document is set if it holds JSON.
	Type     string
	Document bool
	// Wire is the SQL type in which values are sent and received.
	Wire string
	// Cast converts an expression of that type to the column's type.
	Cast func(expression string) string

	omitted bool // compareSQL ignores the column
}

func join(columns []Column, f func(i int, c Column) string) string {
	items := make([]string, len(columns))
	for i, c := range columns {
		items[i] = f(i, c)
	}
	return strings.Join(items, ", ")
}

func stored(_ int, c Column) string { return "x." + pgsql.Quote(c.Name) }

func received(i int, c Column) string { return stored(i, c) + "::" + c.Wire }

func array(i int, c Column) string { return fmt.Sprintf("$%d::%s[]", i+1, c.Wire) }

func alias(i int, _ Column) string { return fmt.Sprintf("c%d", i) }

func sent(i int, c Column) string { return c.Cast(fmt.Sprintf("u.c%d", i)) }

// keyText is the text of a key in reports. Several columns become a JSON array.
func (t Table) keyText(column func(int, Column) string) string {
	if len(t.Keys) == 1 {
		return "(" + join(t.Keys, column) + ")::text"
	}
	return "jsonb_build_array(" + join(t.Keys, column) + ")::text"
}

// parsed is a column of the key whose text is $1.
func (t Table) parsed(i int, c Column) string {
	if len(t.Keys) == 1 {
		return c.Cast("$1::text::" + c.Wire)
	}
	return c.Cast(fmt.Sprintf("($1::text::jsonb ->> %d)::%s", i, c.Wire))
}

func (t Table) parseSQL() string {
	return "SELECT " + join(t.Keys, func(i int, c Column) string { return t.parsed(i, c) + "::" + c.Wire })
}

// outerKeysSQL selects the first and the last column of the key whose text is $1, as text. A missing column is empty.
func (t Table) outerKeysSQL() string {
	last := len(t.Keys) - 1
	return "SELECT coalesce((" + t.parsed(0, t.Keys[0]) + ")::text, ''), coalesce((" + t.parsed(last, t.Keys[last]) + ")::text, '')"
}

// tenantKeysSQL selects the keys of the tenants $1. OFFSET 0 keeps the plan on the primary key.
func (t Table) tenantKeysSQL() string {
	return "SELECT " + join(t.Keys, received) + " FROM unnest($1::text[]) v, LATERAL (SELECT " + join(t.Keys, stored) +
		" FROM " + t.Name + " x WHERE x.tenant = v OFFSET 0) x"
}

// lockSQL locks and counts the rows of the sent keys, in the order in which a batch writes them.
func (t Table) lockSQL() string {
	return fmt.Sprintf(tenantsql.Own("SELECT count(*) FROM (SELECT * FROM unnest(%s) AS u(%[2]s) ORDER BY %[2]s OFFSET 0) u, LATERAL (SELECT%s FOR UPDATE) x"),
		join(t.Keys, array), join(t.Keys, alias), t.fromKey(sent))
}

// fromKey is FROM and WHERE for the row with the given key.
func (t Table) fromKey(column func(int, Column) string) string {
	return " FROM " + t.Name + " x WHERE (" + join(t.Keys, stored) + ") = (" + join(t.Keys, column) + ")"
}

// fromSelected is FROM and WHERE for all rows, or those of the selected tenant. Its parameters are selectedArgs.
func (t Table) fromSelected() string {
	if t.tenant == "" {
		return " FROM " + t.Name + " x"
	}
	return " FROM " + t.Name + " x WHERE x.tenant = $1"
}

func (t Table) selectedArgs() []any {
	if t.tenant == "" {
		return nil
	}
	return []any{t.tenant}
}

// sizeSQL counts the rows and estimates their uncompressed size.
func (t Table) sizeSQL() string {
	return "SELECT (SELECT count(*)" + t.fromSelected() + "), coalesce(avg(octet_length(ROW(x.*)::text)), 200)::int FROM (SELECT *" + t.fromSelected() + " LIMIT 1000) x"
}

func (t Table) keysSQL() string {
	return "SELECT " + join(t.Keys, received) + ", " + t.keyText(stored) + t.fromSelected()
}

// compareSQL selects the sent rows that are missing or stored with other values. n numbers them from 1.
func (t Table) compareSQL() string {
	all := slices.Concat(t.Keys, t.Values)
	return fmt.Sprintf(tenantsql.Own(`
SELECT u.n, %s, d.changed IS NULL, d.changed FROM unnest(%s) WITH ORDINALITY AS u(%s, n)
  LEFT JOIN LATERAL (SELECT ARRAY[%s]::boolean[] AS changed %s LIMIT 1) d ON true
 WHERE d.changed IS NULL OR true = ANY (d.changed)`),
		t.keyText(sent),
		join(all, array),
		join(all, alias),
		join(t.Values, func(i int, c Column) string {
			if c.omitted {
				return "false"
			}
			return stored(i, c) + " IS DISTINCT FROM " + sent(len(t.Keys)+i, c)
		}),
		t.fromKey(sent))
}
