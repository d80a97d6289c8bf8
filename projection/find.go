package projection

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

const defaultLimit, maxLimit = 100, 10_000

// Query selects rows for [View.Find]. Columns are named as in SQL. The zero value selects the first 100 rows by key.
type Query struct {
	// Where lists columns and the values they must equal. Nil matches NULL. A value has the field's type, is a number
	// that fits it, or is a string for a type with UnmarshalText. A type like sql.Null also takes its inner value.
	Where map[string]any
	// OrderBy lists the columns to sort by; the key breaks ties. NULL sorts after all other values.
	// The order is that of the Go values. A column is refused if SQL cannot derive it from the stored form.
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
	err = scanRows(ctx, r, s.clauses, s.Args, func(row Row[K, S], cells []wire.Cell) bool {
		if len(page.Rows) == s.limit {
			page.Next = next
		} else if page.Rows = append(page.Rows, row); len(page.Rows) == s.limit {
			next = s.Cursor(cells)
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
	wire.Paging
	limit   int
	clauses string
}

func newSearch(t *table, q Query) (s *search, err error) {
	if q.Limit < 0 || q.Limit > maxLimit {
		return nil, &eventstore.InvalidError{Field: "Limit", Value: strconv.Itoa(q.Limit), Reason: "is out of range", Remedy: "use 1 to 10000, or 0 for 100"}
	}
	s = &search{Paging: wire.Paging{Descending: q.Descending}, limit: cmp.Or(q.Limit, defaultLimit)}
	if s.Terms, err = t.ordering("OrderBy", q.OrderBy, true); err != nil {
		return nil, err
	}
	conditions := []string{"true"}
	for _, name := range slices.Sorted(maps.Keys(q.Where)) {
		i, err := t.column("Where", name)
		if err != nil {
			return nil, err
		}
		p := &t.columns()[i]
		switch value, err := p.Literal(p.typ, q.Where[name]); {
		case err != nil:
			return nil, &eventstore.InvalidError{Field: "Where", Value: name, Reason: "has an unusable value", Remedy: err.Error()}
		case value == nil:
			conditions = append(conditions, p.IsNull(p.typ, "x."+p.quoted()))
		default:
			order, _ := p.Order(p.typ) // a column without an order is compared as stored
			if !order.Loose {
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
	s.Args = append(s.Args, s.limit+1)
	s.clauses = fmt.Sprintf(" WHERE %s%s LIMIT $%d", strings.Join(conditions, " AND "), s.OrderBy(), len(s.Args))
	return s, nil
}
