package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// columns returns the key's columns, then the state's.
func (t *table) columns() []part { return slices.Concat(t.keys, t.values) }

// column finds a name in t.columns. Field is the setting that the name comes from.
func (t *table) column(field, name string) (int, error) {
	var names []string
	for i, p := range t.columns() {
		if p.name == name {
			return i, nil
		}
		names = append(names, p.name)
	}
	return 0, &eventstore.InvalidError{Field: field, Value: name, Reason: "is not a column of the view", Remedy: "use one of " + strings.Join(names, ", ")}
}

// ordering finds the named columns and appends the rest of the key, which makes the order total.
func (t *table) ordering(field string, names []string) (order []int, err error) {
	names = slices.Clone(names)
	for _, p := range t.keys {
		names = append(names, p.name)
	}
	for _, name := range names {
		i, err := t.column(field, name)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(order, i) {
			order = append(order, i)
		}
	}
	return order, nil
}

// indexColumns returns the column list of each declared index as SQL.
func (t *table) indexColumns(indexes [][]string) (lists []string, err error) {
	columns := t.columns()
	for n, names := range indexes {
		field := fmt.Sprintf("Indexes[%d]", n)
		if len(names) == 0 {
			return nil, fmt.Errorf("field %s: is empty: name at least one column", field)
		}
		order, err := t.ordering(field, names)
		if err != nil {
			return nil, err
		}
		var quoted []string
		for _, i := range order {
			quoted = append(quoted, columns[i].quoted())
		}
		lists = append(lists, strings.Join(quoted, ", "))
	}
	return lists, nil
}

// ensureIndexes creates a view's missing indexes. Their comment tells them from hand-made ones, which a switch copies.
func (d *definition) ensureIndexes(ctx context.Context, tx pgx.Tx) error {
	if d.table == nil {
		return nil
	}
	lists, err := d.table.indexColumns(d.indexes)
	if err != nil {
		return err
	}
	for _, list := range lists {
		name := fmt.Sprintf("%.46s_%016x", d.table.name, uint64(pgsql.LockKey(d.table.name+list)))
		qualified := pgsql.Quote(d.table.schema, name)
		var missing bool // IF NOT EXISTS would lock the table first
		err := tx.QueryRow(ctx, "SELECT to_regclass($1) IS NULL", qualified).Scan(&missing)
		if err == nil && missing {
			_, err = tx.Exec(ctx, fmt.Sprintf("CREATE INDEX %s ON %s (%s); COMMENT ON INDEX %s IS 'daybook'", pgsql.Quote(name), d.table.quoted, list, qualified))
		}
		if err != nil {
			return fmt.Errorf("create the index on (%s): %w", list, err)
		}
	}
	return nil
}
