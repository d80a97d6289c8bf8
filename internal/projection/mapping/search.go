package mapping

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/projection/wire"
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
	Search     string
}

// Search is a Query translated to SQL. It selects one row more than Limit to detect whether there is another page.
type Search struct {
	wire.Paging
	Limit int
	// branches holds WHERE clauses that select disjoint rows; see [wire.Paging.After].
	branches []string
	limit    string
	// replan is true if the best plan depends on the values, so that a cached plan must not be used.
	replan bool
	// conditions holds the SQL for each column of Query.Where.
	conditions map[string]string

	TextPlan TextPlan
	// Walk, if not nil, is a cheaper search to try first. Its result is valid only if it has more than Limit rows.
	Walk *Search
	// joined is the Walk after [Search.JoinWalk].
	joined *Search
	// filter is set in a Walk. It is the WHERE clause for the first rows of branches.
	filter string
}

// NewSearch validates q and translates it for t.
func NewSearch(t *Table, q Query) (s *Search, err error) {
	if q.Limit < 0 || q.Limit > MaxLimit {
		return nil, &eventstore.InvalidError{Field: "Limit", Value: strconv.Itoa(q.Limit), Reason: "is out of range", Remedy: "use 1 to 10000, or 0 for 100"}
	}
	s = &Search{Limit: cmp.Or(q.Limit, DefaultLimit)}
	if s.Terms, err = t.Ordering("OrderBy", q.OrderBy, true); err != nil {
		return nil, err
	}
	reversed := s.Terms[0].Reversed
	s.Descending = q.Descending != reversed
	for i := range s.Terms {
		s.Terms[i].Reversed = s.Terms[i].Reversed != reversed
	}
	where, err := s.where(t, q)
	if err != nil {
		return nil, err
	}
	after, ok := []string{"true"}, true
	if q.After != "" {
		after, ok = s.After(q.After)
	}
	if !ok {
		return nil, &eventstore.InvalidError{
			Field: "After", Value: q.After, Reason: "is not a cursor of this order",
			Remedy: "start again without After; a cursor is valid only for the same OrderBy and Descending, " +
				"and until a new version changes the type of a sort or key column",
		}
	}
	if s.TextPlan != NoText {
		s.planText(t, q, where, after)
		return s, nil
	}
	for _, condition := range after {
		s.branches = append(s.branches, where+" AND "+condition)
	}
	s.limit = " LIMIT " + s.Bind(s.Limit+1)
	s.chooseExecMode()
	return s, nil
}

// chooseExecMode completes Args. No parameter may be bound afterwards.
func (s *Search) chooseExecMode() {
	if s.replan && s.TextPlan == NoText {
		s.Args = slices.Insert(s.Args, 0, any(pgx.QueryExecModeExec))
	}
}

// Scan returns the search for all rows of t in key order.
func (t *Table) Scan() *Search {
	terms, _ := t.Ordering("", nil, false) // only a named column can fail
	return &Search{Paging: wire.Paging{Terms: terms}, branches: []string{""}}
}

// SQL returns the query on t, which must have the columns that s was made for. guard ends its FROM clause.
func (s *Search) SQL(t *Table, guard string) string {
	if s.TextPlan != NoText {
		return s.textSQL(t, guard)
	}
	end := s.OrderBy() + s.limit
	if len(s.branches) == 1 {
		return t.ScanSQL + guard + s.branches[0] + end
	}
	var selects []string
	for _, where := range s.branches {
		selects = append(selects, "(SELECT x.* FROM "+t.Quoted+" x"+where+end+")")
	}
	return "SELECT " + t.SelectList + " FROM (" + strings.Join(selects, " UNION ALL ") + ") x" + guard + end
}

// Columns returns the key's columns, then the state's.
func (t *Table) Columns() Columns { return slices.Concat(t.Keys, t.Values) }

// column returns the index of the named column in [Table.Columns]. If there is none, the error blames field, such as
// "OrderBy".
func (t *Table) column(field, name string) (int, error) {
	var names []string
	for i, p := range t.Columns() {
		if p.holdsNanoseconds() {
			continue
		}
		if p.Name == name {
			return i, nil
		}
		names = append(names, p.Name)
	}
	remedy := "use one of " + strings.Join(names, ", ")
	if field != "Where" && field != sumField && field != searchField {
		remedy += `; put "-" before a name to sort in descending order`
	}
	return 0, &eventstore.InvalidError{Field: field, Value: name, Reason: "is not a column of the view", Remedy: remedy}
}

func (c *Column) term(index int, order wire.Order, reversed bool) wire.Term {
	return wire.Term{Order: order, Index: index, Name: c.Name, Quoted: c.quoted(), SQL: c.SQL, Null: c.pointer || c.Nullable, Reversed: reversed,
		Accepts: func(text string) bool { return c.Accepts(c.typ, order, text) }}
}

// Ordering returns the ORDER BY terms for the named columns. A name that starts with "-" gives a reversed term. Ordering
// appends the remaining key columns in the direction of the last named column, so that no two rows tie.
//
// Some columns need an SQL expression to sort like their Go values, such as a number that is stored as text. If exact
// is true, the named columns always use that expression, and one that has none is an error. All other
// columns use their expression only if it can be indexed. Without one, they sort by their stored value.
func (t *Table) Ordering(field string, names []string, exact bool) (terms []wire.Term, err error) {
	columns, named := t.Columns(), len(names)
	names = slices.Clone(names)
	for _, p := range t.Keys {
		names = append(names, p.Name)
	}
	reversed := false
	for n, name := range names {
		if n < named {
			if reversed = false; !slices.ContainsFunc(columns, func(c Column) bool { return c.Name == name }) {
				name, reversed = strings.CutPrefix(name, "-")
			}
		}
		i, err := t.column(field, name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(terms, func(o wire.Term) bool { return o.Index == i && !o.NeededForEquality }) {
			continue
		}
		order, err := columns[i].Order(columns[i].typ)
		switch required := exact && n < named; {
		case required && err != nil:
			return nil, &eventstore.InvalidError{Field: field, Value: name, Reason: "does not sort by its values", Remedy: err.Error()}
		case !required && !order.Indexable, order.OnlyCollates && i < len(t.Keys):
			order = wire.Order{}
		}
		terms = append(terms, columns[i].term(i, order, reversed))
	}
	for _, o := range terms {
		if o.HasTies && o.Index < len(t.Keys) {
			terms = append(terms, columns[o.Index].term(o.Index, wire.Order{}, reversed))
		}
	}
	return terms, nil
}

// CheckOrders returns an error for each field that has an order in Go, and is stored as a text that sorts differently. A
// query cannot be seen before it runs, so the field must say what sorting by it means.
func (t *Table) CheckOrders() error {
	var errs []error
	for _, c := range t.Columns() {
		if c.path != nil && c.LacksOrder(c.typ) {
			errs = append(errs, fmt.Errorf("%s: %s is stored as text, which does not sort like its values: "+
				"tag the field `db:\"%[3]s,unsorted\"` if no query sorts by it, or `db:\"%[3]s,text\"` to sort by that text; "+
				"to sort by its values, also store it in a field that holds a number", c.field, c.typ, c.Name))
		}
	}
	return errors.Join(errs...)
}

// Index is an index on a view's table.
type Index struct {
	Columns string // as in CREATE INDEX
	// Declared is true for an index in View.Indexes. Any other index serves an expression or a prefix for the declared
	// index before it, or for the primary key if there is none.
	Declared bool
	// ForPrefixes is true if the index is needed only where text does not sort by its bytes.
	ForPrefixes bool
	// inverted is true for the GIN index of a list, and for that of View.Search, which counts as declared.
	inverted bool
}

// Indexes returns the indexes for the declared column lists. A list or key with a column that sorts by an expression gets
// an additional index on that expression. A list with a text column gets one for prefixes. A name with
// [listSuffix] gets an index of its own.
func (t *Table) Indexes(declared [][]string) (indexes []Index, err error) {
	for n, names := range slices.Concat([][]string{nil}, declared) {
		field := fmt.Sprintf("Indexes[%d]", n-1)
		if n > 0 && len(names) == 0 {
			return nil, fmt.Errorf("field %s: is empty: name at least one column", field)
		}
		lists, names := t.splitIndex(names)
		for _, name := range lists {
			index, err := t.listIndex(field, name)
			if err != nil {
				return nil, err
			}
			indexes = append(indexes, index)
		}
		if n > 0 && len(names) == 0 {
			continue
		}
		if t.PerTenant() {
			names = slices.Concat([]string{"tenant"}, names)
		}
		terms, err := t.Ordering(field, names, false)
		if err != nil {
			return nil, err
		}
		var stored, sorted, bytewise []string
		lastText := -1
		for i, term := range terms {
			direction := ""
			if term.Reversed {
				direction = " DESC"
			}
			if sorted = append(sorted, term.Of(term.Quoted)+direction); !slices.Contains(stored, term.Quoted+direction) {
				stored = append(stored, term.Quoted+direction)
			}
			// Key columns already sort by their bytes.
			if bytewise = append(bytewise, term.Quoted); term.SQL == "text" && term.Index >= len(t.Keys) {
				bytewise[i], lastText = term.Quoted+" text_pattern_ops", i
			}
		}
		if n > 0 {
			indexes = append(indexes, Index{Columns: strings.Join(stored, ", "), Declared: true})
		}
		if !slices.Equal(stored, sorted) {
			indexes = append(indexes, Index{Columns: strings.Join(sorted, ", ")})
		}
		if lastText >= 0 {
			indexes = append(indexes, Index{Columns: strings.Join(bytewise[:lastText+1], ", "), ForPrefixes: true})
		}
	}
	if len(t.searched) > 0 {
		indexes = append(indexes, Index{Columns: control.SearchColumn, Declared: true, inverted: true})
	}
	return indexes, nil
}
