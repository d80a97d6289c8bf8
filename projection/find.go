package projection

import (
	"context"

	"github.com/daybook-go/daybook/projection/internal/mapping"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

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
	s, err := mapping.NewSearch(r.own, mapping.Query(q))
	if err != nil {
		return Page[K, S]{}, r.failed(err)
	}
	if err := r.wait(ctx, v, opts); err != nil {
		return Page[K, S]{}, err
	}
	page := Page[K, S]{Rows: []Row[K, S]{}}
	var next string
	err = scanRows(ctx, r, s.Clauses, s.Args, func(row Row[K, S], cells []wire.Cell) bool {
		if len(page.Rows) == s.Limit {
			page.Next = next
		} else if page.Rows = append(page.Rows, row); len(page.Rows) == s.Limit {
			next = s.Cursor(cells)
		}
		return true
	})
	if err != nil {
		return Page[K, S]{}, err
	}
	return page, nil
}
