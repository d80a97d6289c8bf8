package projection

import (
	"context"

	"github.com/daybook-go/daybook/projection/internal/mapping"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Query selects rows for [View.Find]. Columns are named as in SQL. The zero value selects the first 100 rows by key.
type Query struct {
	// Where maps columns to the values they must equal. Nil matches NULL. A value must have the field's type, be a
	// number that fits the field, or be a string if the field has UnmarshalText. A type like sql.Null also accepts its
	// inner value.
	Where map[string]any
	// OrderBy lists the columns to sort by; the key breaks ties. Columns sort like their Go values, and NULL sorts
	// last. Find rejects a column if SQL cannot derive that order from the stored form.
	OrderBy []string
	// Descending reverses the whole order.
	Descending bool
	// After is the [Page.Next] cursor of the previous page. Both queries must have the same order.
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

// Find returns one page of the rows that q selects. For a large view, declare an index in [View.Indexes] on the Where
// columns followed by the OrderBy columns. Each page is a separate read, so a row whose sort values change between
// pages may be missed or repeated.
//
// Find returns a [*eventstore.InvalidError] for an invalid query. During a rebuild it chooses a version as [View.Get]
// does.
func (v View[K, S]) Find(ctx context.Context, db Querier, q Query, opts ...ReadOption) (Page[K, S], error) {
	r, err := v.reader(db)
	if err != nil {
		return Page[K, S]{}, err
	}
	s, err := mapping.NewSearch(r.own, mapping.Query(q))
	if err != nil {
		return Page[K, S]{}, r.wrapError(err)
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
