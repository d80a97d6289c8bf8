package projection

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/wire"
)

const defaultLimit, maxLimit = 100, 10_000

// Query selects rows for [View.Find]. Columns are named as in SQL. The zero value selects the first 100 rows by key.
type Query struct {
	// Where lists columns and the values they must equal. Nil matches NULL. A value has the field's type, is a number
	// that fits it, or is a string for a type with UnmarshalText. A type like sql.Null also takes its inner value.
	Where map[string]any
	// OrderBy lists the columns to sort by; the key breaks ties. NULL sorts after all other values.
	OrderBy []string
	// Descending reverses the whole order.
	Descending bool
	// After is the Next of the previous page, which must have had the same order.
	After string
	// Limit is the page size. Default 100, at most 10,000.
	Limit int
}

// Page is a result of [View.Find].
type Page[K comparable, S any] struct {
	Rows []Row[K, S]
	// Next is the cursor for Query.After, or empty on the last page. It is safe in a URL and stays valid across
	// versions. It contains the last row's key and sort values, unencrypted.
	Next string
}

// Find returns one page of the rows that q selects. Declare an index of the Where columns followed by the OrderBy
// columns in Indexes. Pages are separate reads: a row whose sort values change in between may be missed or repeated.
//
// An invalid query gives a [*eventstore.InvalidError]. Versions are chosen as in [View.Get].
func (v View[K, S]) Find(ctx context.Context, db Querier, q Query, opts ...ReadOption) (Page[K, S], error) {
	r, err := v.reader(db)
	if err != nil {
		return Page[K, S]{}, err
	}
	s, err := newSearch(r.own, q)
	if err != nil {
		return Page[K, S]{}, r.failed(err)
	}
	if err := r.wait(ctx, v, opts); err != nil {
		return Page[K, S]{}, err
	}
	page := Page[K, S]{Rows: []Row[K, S]{}}
	var next string
	err = scanRows(ctx, r, s.clauses, s.args, func(row Row[K, S], cells []wire.Cell) bool {
		if len(page.Rows) == s.limit {
			page.Next = next
		} else if page.Rows = append(page.Rows, row); len(page.Rows) == s.limit {
			next = s.cursor(cells)
		}
		return true
	})
	if err != nil {
		return Page[K, S]{}, err
	}
	return page, nil
}

// search is a Query as SQL. It selects one row more than limit, which shows whether there is another page.
type search struct {
	columns    []part
	order      []int // into columns
	descending bool
	limit      int
	clauses    string
	args       []any
}

func newSearch(t *table, q Query) (s *search, err error) {
	if q.Limit < 0 || q.Limit > maxLimit {
		return nil, &eventstore.InvalidError{Field: "Limit", Value: strconv.Itoa(q.Limit), Reason: "is out of range", Remedy: "use 1 to 10000, or 0 for 100"}
	}
	s = &search{columns: t.columns(), descending: q.Descending, limit: cmp.Or(q.Limit, defaultLimit)}
	if s.order, err = t.ordering("OrderBy", q.OrderBy); err != nil {
		return nil, err
	}
	conditions := []string{"true"}
	for _, name := range slices.Sorted(maps.Keys(q.Where)) {
		i, err := t.column("Where", name)
		if err != nil {
			return nil, err
		}
		p := &s.columns[i]
		switch value, err := p.Literal(p.typ, q.Where[name]); {
		case err != nil:
			return nil, &eventstore.InvalidError{Field: "Where", Value: name, Reason: "has an unusable value", Remedy: err.Error()}
		case value == nil:
			conditions = append(conditions, "x."+p.quoted()+" IS NULL")
		default:
			conditions = append(conditions, "x."+p.quoted()+" = "+s.bind(p, *value))
		}
	}
	if q.After != "" {
		values, ok := s.parseCursor(q.After)
		if !ok {
			return nil, &eventstore.InvalidError{
				Field: "After", Value: q.After, Reason: "is not a cursor of this order",
				Remedy: "pass Page.Next with the same OrderBy and Descending, or start again without After",
			}
		}
		conditions = append(conditions, s.after(s.order, values))
	}
	s.args = append(s.args, s.limit+1)
	s.clauses = fmt.Sprintf(" WHERE %s%s LIMIT $%d", strings.Join(conditions, " AND "), orderBy(s.columns, s.order, s.descending), len(s.args))
	return s, nil
}

func orderBy(columns []part, order []int, descending bool) string {
	terms := make([]string, len(order))
	for n, i := range order {
		if terms[n] = "x." + columns[i].quoted(); descending {
			terms[n] += " DESC"
		}
	}
	return " ORDER BY " + strings.Join(terms, ", ")
}

func (s *search) bind(p *part, text string) string {
	s.args = append(s.args, text)
	return fmt.Sprintf("$%d::text::%s", len(s.args), p.SQL)
}

// after returns the condition for rows that sort after values.
func (s *search) after(order []int, values []*string) string {
	if len(order) == 0 {
		return "false"
	}
	beyond := " > "
	if s.descending {
		beyond = " < "
	}
	// An index can seek to a row comparison. It never matches NULL, which is right where NULLs came first.
	nullsFollow := func(i int) bool { return !s.descending && (s.columns[i].null || s.columns[i].Nullable) }
	if !slices.Contains(values, nil) && !slices.ContainsFunc(order, nullsFollow) {
		var columns, bounds []string
		for n, i := range order {
			columns, bounds = append(columns, "x."+s.columns[i].quoted()), append(bounds, s.bind(&s.columns[i], *values[n]))
		}
		return "(" + strings.Join(columns, ", ") + ")" + beyond + "(" + strings.Join(bounds, ", ") + ")"
	}
	p := &s.columns[order[0]]
	column, tie := "x."+p.quoted(), s.after(order[1:], values[1:])
	switch {
	case values[0] == nil && s.descending:
		return "(" + column + " IS NOT NULL OR " + tie + ")"
	case values[0] == nil:
		return "(" + column + " IS NULL AND " + tie + ")"
	}
	bound := s.bind(p, *values[0])
	condition := column + beyond + bound + " OR " + column + " = " + bound + " AND " + tie
	if nullsFollow(order[0]) {
		condition += " OR " + column + " IS NULL"
	}
	return "(" + condition + ")"
}

// cursor encodes the sort values of a row.
func (s *search) cursor(cells []wire.Cell) string {
	values := make([]*string, len(s.order))
	for n, i := range s.order {
		values[n] = cells[i].Literal()
	}
	data, _ := json.Marshal(values) // strings always encode
	return base64.RawURLEncoding.EncodeToString(data) + "." + s.checksum(data)
}

func (s *search) parseCursor(cursor string) (values []*string, ok bool) {
	encoded, sum, _ := strings.Cut(cursor, ".")
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	ok = err == nil && sum == s.checksum(data) && json.Unmarshal(data, &values) == nil
	return values, ok && len(values) == len(s.order)
}

// checksum detects a damaged cursor and one of another order. It is no signature.
func (s *search) checksum(data []byte) string {
	text := fmt.Appendf(nil, "%s %t", data, s.descending)
	for _, i := range s.order {
		text = fmt.Appendf(text, ",%s %s", s.columns[i].name, s.columns[i].SQL)
	}
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE(text)), 36)
}
