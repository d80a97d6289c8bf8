package mapping

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// DefaultLimit and MaxLimit are the default and the largest page size.
const DefaultLimit, MaxLimit = 100, 10_000

// Query has the same fields as projection.Query, so that one type converts to the other.
type Query struct {
	Where      map[string]any
	OrderBy    []string
	Descending bool
	After      string
	Limit      int
}

// Search is a Query translated to SQL. It selects one row more than Limit to detect whether there is another page.
type Search struct {
	wire.Paging
	Limit   int
	Clauses string
}

// NewSearch validates q and translates it for t.
func NewSearch(t *Table, q Query) (s *Search, err error) {
	if q.Limit < 0 || q.Limit > MaxLimit {
		return nil, &eventstore.InvalidError{Field: "Limit", Value: strconv.Itoa(q.Limit), Reason: "is out of range", Remedy: "use 1 to 10000, or 0 for 100"}
	}
	s = &Search{Paging: wire.Paging{Descending: q.Descending}, Limit: cmp.Or(q.Limit, DefaultLimit)}
	if s.Terms, err = t.Ordering("OrderBy", q.OrderBy, true); err != nil {
		return nil, err
	}
	conditions := []string{"true"}
	for _, name := range slices.Sorted(maps.Keys(q.Where)) {
		i, err := t.column("Where", name)
		if err != nil {
			return nil, err
		}
		p := &t.Columns()[i]
		switch value, err := p.Literal(p.typ, q.Where[name]); {
		case err != nil:
			return nil, &eventstore.InvalidError{Field: "Where", Value: name, Reason: "has an unusable value", Remedy: err.Error()}
		case value == nil:
			conditions = append(conditions, p.IsNull(p.typ, "x."+p.quoted()))
		default:
			order, _ := p.Order(p.typ) // if the column cannot be sorted, its stored values are compared
			if !order.NeededForEquality {
				order = wire.Order{}
			}
			conditions = append(conditions, s.Equals(p.term(i, order), *value))
		}
	}
	if q.After != "" {
		after, ok := s.After(q.After)
		if !ok {
			return nil, &eventstore.InvalidError{
				Field: "After", Value: q.After, Reason: "is not a cursor of this order",
				Remedy: "pass Page.Next with the same OrderBy and Descending, or start again without After",
			}
		}
		conditions = append(conditions, after)
	}
	s.Args = append(s.Args, s.Limit+1)
	s.Clauses = fmt.Sprintf(" WHERE %s%s LIMIT $%d", strings.Join(conditions, " AND "), s.OrderBy(), len(s.Args))
	return s, nil
}

// Columns returns the key's columns, then the state's.
func (t *Table) Columns() Columns { return slices.Concat(t.Keys, t.Values) }

// column returns the index of the named column in [Table.Columns]. If there is none, the error blames field, such as
// "OrderBy".
func (t *Table) column(field, name string) (int, error) {
	var names []string
	for i, p := range t.Columns() {
		if p.Name == name {
			return i, nil
		}
		names = append(names, p.Name)
	}
	return 0, &eventstore.InvalidError{Field: field, Value: name, Reason: "is not a column of the view", Remedy: "use one of " + strings.Join(names, ", ")}
}

func (c *Column) term(index int, order wire.Order) wire.Term {
	return wire.Term{Order: order, Index: index, Name: c.Name, Quoted: c.quoted(), SQL: c.SQL, Null: c.pointer || c.Nullable}
}

// Ordering returns the ORDER BY terms for the named columns. It appends the remaining key columns, so that no two rows
// tie.
//
// Some columns need an SQL expression to sort like their Go values, such as a number that is stored as text. If exact
// is true, the named columns always use that expression, and a column that cannot be sorted is an error. All other
// columns use their expression only if it can be indexed, and are otherwise sorted by their stored value.
func (t *Table) Ordering(field string, names []string, exact bool) (terms []wire.Term, err error) {
	columns, named := t.Columns(), len(names)
	names = slices.Clone(names)
	for _, p := range t.Keys {
		names = append(names, p.Name)
	}
	for n, name := range names {
		i, err := t.column(field, name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(terms, func(o wire.Term) bool { return o.Index == i && !o.NeededForEquality }) {
			continue
		}
		order, err := columns[i].Order(columns[i].typ)
		if required := exact && n < named; required && err != nil {
			return nil, &eventstore.InvalidError{Field: field, Value: name, Reason: "does not sort by its values", Remedy: err.Error()}
		} else if !required && !order.Indexable || order.OnlyCollates && i < len(t.Keys) {
			order = wire.Order{}
		}
		terms = append(terms, columns[i].term(i, order))
	}
	for _, o := range terms {
		if o.HasTies && o.Index < len(t.Keys) {
			terms = append(terms, columns[o.Index].term(o.Index, wire.Order{}))
		}
	}
	return terms, nil
}

// KeyOrder returns the ORDER BY clause of a query without Query.OrderBy.
func (t *Table) KeyOrder() string {
	terms, _ := t.Ordering("", nil, false) // only a named column can fail
	return (&wire.Paging{Terms: terms}).OrderBy()
}

// IndexColumns returns the SQL column lists of the view's declared indexes. If a declared index or the primary key has
// a column that sorts by an expression, extra holds an additional index on that expression.
func (t *Table) IndexColumns(indexes [][]string) (lists, extra []string, err error) {
	for n, names := range append(slices.Clip(indexes), nil) {
		field, declared := fmt.Sprintf("Indexes[%d]", n), n < len(indexes)
		if declared && len(names) == 0 {
			return nil, nil, fmt.Errorf("field %s: is empty: name at least one column", field)
		}
		terms, err := t.Ordering(field, names, false)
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
