package viewcheck

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Table describes a view's table. Its statements use the alias x for the stored row.
type Table struct {
	*mapping.Table
	// Stored is the quoted name of the table that the statements use.
	Stored string

	tenant  string   // unless empty, sizeSQL and keysSQL select only its rows
	omitted []string // compareSQL ignores these columns
}

func join(columns mapping.Columns, f func(int, *mapping.Column) string) string {
	return columns.Join(", ", f)
}

func stored(_ int, c *mapping.Column) string { return "x." + pgsql.Quote(c.Name) }

func received(i int, c *mapping.Column) string { return stored(i, c) + "::" + c.Transport }

func array(i int, c *mapping.Column) string { return fmt.Sprintf("$%d::%s[]", i+1, c.Transport) }

func alias(i int, _ *mapping.Column) string { return fmt.Sprintf("c%d", i) }

func (t Table) sentKey(i int, c *mapping.Column) string {
	return c.KeyCast(fmt.Sprintf("u.c%d", i), t.Quoted)
}

// keyText is the text of a key in reports. Several columns become a JSON array.
func (t Table) keyText(column func(int, *mapping.Column) string) string {
	if len(t.Keys) == 1 {
		return "(" + join(t.Keys, column) + ")::text"
	}
	return "jsonb_build_array(" + join(t.Keys, column) + ")::text"
}

// parsed is a column of the key whose text is $1.
func (t Table) parsed(i int, c *mapping.Column) string {
	if len(t.Keys) == 1 {
		return c.KeyCast("$1::text::"+c.Transport, t.Quoted)
	}
	return c.KeyCast(fmt.Sprintf("($1::text::jsonb ->> %d)::%s", i, c.Transport), t.Quoted)
}

func (t Table) parseSQL() string {
	return "SELECT " + join(t.Keys, func(i int, c *mapping.Column) string { return t.parsed(i, c) + "::" + c.Transport })
}

// outerKeysSQL selects the first and the last column of the key whose text is $1, as text. A missing column is empty.
func (t Table) outerKeysSQL() string {
	last := len(t.Keys) - 1
	return "SELECT coalesce((" + t.parsed(0, &t.Keys[0]) + ")::text, ''), coalesce((" + t.parsed(last, &t.Keys[last]) + ")::text, '')"
}

// tenantKeysSQL selects the keys of the tenants $1. OFFSET 0 keeps the plan on the primary key.
func (t Table) tenantKeysSQL() string {
	return "SELECT " + join(t.Keys, received) + " FROM unnest($1::text[]) v, LATERAL (SELECT " + join(t.Keys, stored) +
		" FROM " + t.Stored + " x WHERE x.tenant = v OFFSET 0) x"
}

// lockSQL locks and counts the rows of the sent keys, in the order in which a batch writes them.
func (t Table) lockSQL() string {
	return fmt.Sprintf(tenantsql.Own("SELECT count(*) FROM (SELECT * FROM unnest(%s) AS u(%[2]s) ORDER BY %[2]s OFFSET 0) u, LATERAL (SELECT%s FOR UPDATE) x"),
		join(t.Keys, array), join(t.Keys, alias), t.fromKey(t.sentKey))
}

// fromKey is FROM and WHERE for the row with the given key.
func (t Table) fromKey(column func(int, *mapping.Column) string) string {
	return " FROM " + t.Stored + " x WHERE (" + join(t.Keys, stored) + ") = (" + join(t.Keys, column) + ")"
}

// fromSelected is FROM and WHERE for all rows, or those of the selected tenant. Its parameters are selectedArgs.
func (t Table) fromSelected() string {
	if t.tenant == "" {
		return " FROM " + t.Stored + " x"
	}
	return " FROM " + t.Stored + " x WHERE x.tenant = $1"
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
	all := t.Columns()
	return fmt.Sprintf(tenantsql.Own(`
SELECT u.n, %s, d.changed IS NULL, d.changed FROM unnest(%s) WITH ORDINALITY AS u(%s, n)
  LEFT JOIN LATERAL (SELECT ARRAY[%s]::boolean[] AS changed %s LIMIT 1) d ON true
 WHERE d.changed IS NULL OR true = ANY (d.changed)`),
		t.keyText(t.sentKey),
		join(all, array),
		join(all, alias),
		join(t.Values, func(i int, c *mapping.Column) string {
			if slices.Contains(t.omitted, c.Name) {
				return "false"
			}
			return stored(i, c) + " IS DISTINCT FROM " + c.Cast(fmt.Sprintf("u.c%d", len(t.Keys)+i))
		}),
		t.fromKey(t.sentKey))
}
