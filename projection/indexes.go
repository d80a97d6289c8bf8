package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/wire"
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

func (p *part) term(index int, order wire.Order) wire.Term {
	return wire.Term{Order: order, Index: index, Name: p.name, Quoted: p.quoted(), SQL: p.SQL, Null: p.null || p.Nullable}
}

// ordering finds the named columns and appends the rest of the key, which makes the order total. With exact, the named
// columns must sort by value. Other columns sort as stored, unless an index can hold the order of their values.
func (t *table) ordering(field string, names []string, exact bool) (terms []wire.Term, err error) {
	columns, named := t.columns(), len(names)
	names = slices.Clone(names)
	for _, p := range t.keys {
		names = append(names, p.name)
	}
	for n, name := range names {
		i, err := t.column(field, name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(terms, func(o wire.Term) bool { return o.Index == i && !o.Loose }) {
			continue
		}
		order, err := columns[i].Order(columns[i].typ)
		if required := exact && n < named; required && err != nil {
			return nil, &eventstore.InvalidError{Field: field, Value: name, Reason: "does not sort by its values", Remedy: err.Error()}
		} else if !required && !order.Safe || order.Collates && i < len(t.keys) {
			order = wire.Order{}
		}
		terms = append(terms, columns[i].term(i, order))
	}
	for _, o := range terms {
		if o.Ties && o.Index < len(t.keys) {
			terms = append(terms, columns[o.Index].term(o.Index, wire.Order{}))
		}
	}
	return terms, nil
}

// keyOrder returns the ORDER BY clause of a query without Query.OrderBy.
func (t *table) keyOrder() string {
	terms, _ := t.ordering("", nil, false) // only a named column can fail
	return (&wire.Paging{Terms: terms}).OrderBy()
}

// indexColumns returns the column lists of the view's indexes as SQL. Where columns sort by an expression, a declared
// index and the primary key each get an extra one.
func (t *table) indexColumns(indexes [][]string) (lists, extra []string, err error) {
	for n, names := range append(slices.Clip(indexes), nil) {
		field, declared := fmt.Sprintf("Indexes[%d]", n), n < len(indexes)
		if declared && len(names) == 0 {
			return nil, nil, fmt.Errorf("field %s: is empty: name at least one column", field)
		}
		terms, err := t.ordering(field, names, false)
		if err != nil {
			return nil, nil, err
		}
		var stored, sorted []string
		for _, term := range terms {
			if sorted = append(sorted, term.Of(term.Quoted)); !slices.Contains(stored, term.Quoted) {
				stored = append(stored, term.Quoted)
			}
		}
		if declared {
			lists = append(lists, strings.Join(stored, ", "))
		}
		if !slices.Equal(stored, sorted) {
			extra = append(extra, strings.Join(sorted, ", "))
		}
	}
	return lists, extra, nil
}

// ensureIndexes creates a view's missing indexes. Their comment tells them from hand-made ones, which a switch copies.
// Only an empty table gets the extra ones, because the program has not asked to stop writes for them.
func (d *definition) ensureIndexes(ctx context.Context, tx pgx.Tx) error {
	if d.table == nil {
		return nil
	}
	lists, extra, err := d.table.indexColumns(d.indexes)
	if err != nil {
		return err
	}
	for i, list := range slices.Concat(lists, extra) {
		name := fmt.Sprintf("%.46s_%016x", d.table.name, uint64(pgsql.LockKey(d.table.name+list)))
		qualified := pgsql.Quote(d.table.schema, name)
		var missing bool // IF NOT EXISTS would lock the table first
		err := tx.QueryRow(ctx, `SELECT to_regclass($1) IS NULL AND ($2 OR (
			SELECT pg_has_role(relowner, 'USAGE') AND pg_relation_size(oid) = 0 FROM pg_class WHERE oid = $3::text::regclass))`, qualified, i < len(lists), d.table.quoted).Scan(&missing)
		if err == nil && missing {
			_, err = tx.Exec(ctx, fmt.Sprintf("CREATE INDEX %s ON %s (%s); COMMENT ON INDEX %s IS 'daybook'", pgsql.Quote(name), d.table.quoted, list, qualified))
		}
		if err != nil {
			return fmt.Errorf("create the index on (%s): %w", list, err)
		}
	}
	return nil
}
