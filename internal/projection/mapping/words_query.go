package mapping

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// PostgreSQL takes a rare prefix for a frequent one, and would read a whole table in the order of the page to find it.
// So a page of a text search has two steps that leave it no such choice. The walk reads a limited number of rows in
// that order. If they do not fill the page, the second step collects all matches and sorts them.
//
// The index of a list has no order either, so a query for one of its elements is planned like one with text.

const (
	searchField    = "Search"
	maxSearchBytes = 1000
	// A walk starts only if two of its first walkRows rows match. It then reads at most walkRows for each row of the page.
	walkRows = 200
)

// HasText reports whether Search is more than white space.
func (q Query) HasText() bool { return strings.TrimSpace(q.Search) != "" }

// TextPlan says how to plan a statement of a text search.
type TextPlan int

// The plans. A cached plan must be made without sequential scans, because the table may grow.
const (
	NoText              TextPlan = iota // the query has no text, and uses no index of a list
	Replanned                           // the best index depends on the values
	CachedWithoutTenant                 // the best index depends only on the tenant
	Cached
)

// matches returns the condition that the row has the typed text.
func (s *Search) matches(t *Table, text string) (string, error) {
	refuse := func(reason, remedy string) (string, error) {
		return "", &eventstore.InvalidError{Field: searchField, Value: fmt.Sprintf("%d bytes", len(text)), Reason: reason, Remedy: remedy}
	}
	switch {
	case len(t.searched) == 0:
		return "", &eventstore.InvalidError{
			Field: searchField, Reason: "has no columns to search",
			Remedy: "list them in projection.View.Search and raise Version; for a window, use Where",
		}
	case len(text) > maxSearchBytes:
		return refuse("is too long", fmt.Sprintf("pass at most %d bytes", maxSearchBytes))
	case wire.CheckText(text) != nil:
		return refuse("is not text", "pass valid UTF-8 without a zero byte")
	}
	words := Words(text)
	for _, word := range words {
		if utf8.RuneCountInString(word) > maxWordLength {
			return refuse("has a word that is too long", fmt.Sprintf("pass at most %d characters of each word", maxWordLength))
		}
	}
	query := typedQuery(text)
	if query.terms() > maxTerms {
		searchWarning{t.Schema + "." + t.Name, longQueryMessage}.logOnce("bytes", len(text))
		query = eachOf(words, hasPrefix)
	}
	query = cmp.Or(query, hasWord(".")) // no row has this word
	return "x." + control.SearchColumn + " @@ " + s.Bind(string(query)) + "::tsquery", nil
}

// planText completes the Search of a query with text. after holds the conditions of its cursor.
func (s *Search) planText(t *Table, q Query, where string, after []string) {
	s.limit = fmt.Sprintf(" LIMIT %d", s.Limit+1)
	s.branches = []string{where + " AND (" + strings.Join(after, " OR ") + ")"}
	if q.After != "" {
		s.TextPlan = Replanned
	}
	served, ok := s.orderedIndex(t, q)
	if !ok {
		return
	}
	walk := &Search{Paging: s.Paging, Limit: s.Limit, TextPlan: Cached, limit: s.limit, filter: where}
	if s.replan {
		walk.TextPlan = Replanned
	}
	for _, condition := range after {
		walk.branches = append(walk.branches, " WHERE "+strings.Join(append(served, condition), " AND "))
	}
	s.Walk = walk
}

// orderedIndex reports whether the primary key or a declared index has the order of s. It returns the conditions that
// select one range of the best such index.
func (s *Search) orderedIndex(t *Table, q Query) (served []string, ok bool) {
	fixed := func(term wire.Term) bool { return strings.HasPrefix(s.conditions[term.Name], "x."+term.Quoted+" = $") }
	order := slices.DeleteFunc(slices.Clone(s.Terms), fixed)
	if len(order) == 0 {
		return nil, false
	}
	for _, entry := range slices.Concat([][]string{nil}, t.declared) {
		_, names := t.splitIndex(entry)
		terms, _ := t.Ordering("", names, false) // Install reports an invalid index
		var leading []string
		for len(terms) > 0 && fixed(terms[0]) {
			leading = append(leading, s.conditions[terms[0].Name])
			terms = terms[1:]
		}
		if sameOrder(terms, order) && len(leading) >= len(served) {
			served = leading
			ok = true
		}
	}
	first := order[0]
	_, prefix := q.Where[first.Name].(Prefix)
	if prefix && first.Index < len(t.Keys) || isRange(reflect.Indirect(reflect.ValueOf(q.Where[first.Name]))) {
		served = append(served, s.conditions[first.Name])
	}
	return served, ok
}

// sameOrder reports whether a is the order b, or its reverse.
func sameOrder(a, b []wire.Term) bool {
	return slices.EqualFunc(a, b, func(x, y wire.Term) bool {
		return x.Of(x.Quoted) == y.Of(y.Quoted) && (x.Reversed == a[0].Reversed) == (y.Reversed == b[0].Reversed)
	})
}

// JoinWalk makes the walk a part of the statement of s. That saves a round trip, but is slower unless the plan is cached.
func (s *Search) JoinWalk() {
	s.joined = s.Walk
	s.Walk = nil
}

// textSQL is [Search.SQL] for a query with text.
func (s *Search) textSQL(t *Table, guard string) string {
	start := "SELECT " + t.SelectList + " FROM "
	end := s.OrderBy() + s.limit
	if s.filter != "" {
		return start + s.walkSQL(t, guard)
	}
	// OFFSET 0 hides the order and the limit from the scan.
	matches := "(SELECT x.* FROM " + t.Quoted + " x" + s.branches[0] + " OFFSET 0) x"
	if s.joined == nil {
		return start + matches + guard + end
	}
	var columns []string
	for _, c := range t.Columns() {
		columns = append(columns, "x."+c.quoted())
	}
	stored := "SELECT " + strings.Join(columns, ", ") + " FROM "
	full := fmt.Sprintf("EXISTS (SELECT FROM walk OFFSET %d)", s.Limit)
	return start + "(WITH walk AS (" + stored + s.joined.walkSQL(t, "") + ") SELECT * FROM walk WHERE " + full +
		" UNION ALL " + stored + matches + " WHERE NOT " + full + ") x" + guard + end
}

// walkSQL returns the query of a walk, starting after the word FROM.
func (s *Search) walkSQL(t *Table, guard string) string {
	twoMatch := "EXISTS (SELECT FROM " + s.firstRowsSQL(t, walkRows) + s.filter + " OFFSET 1)"
	return s.firstRowsSQL(t, walkRows*(s.Limit+1)) + guard + s.filter + " AND " + twoMatch + s.OrderBy() + s.limit
}

// firstRowsSQL returns a FROM item for the first n rows of a walk. The planner cannot see the value of the inner limit, so
// it chooses the index even if it expects fewer than n rows.
func (s *Search) firstRowsSQL(t *Table, n int) string {
	var selects []string
	for _, where := range s.branches {
		selects = append(selects, fmt.Sprintf("(SELECT x.* FROM %s x%s%s LIMIT (SELECT %d))", t.Quoted, where, s.OrderBy(), n))
	}
	return fmt.Sprintf("(SELECT x.* FROM (%s) x%s LIMIT %d) x", strings.Join(selects, " UNION ALL "), s.OrderBy(), n)
}
