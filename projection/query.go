package projection

import (
	"context"

	"github.com/daybook-go/daybook/projection/internal/mapping"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// Query selects rows for [View.Find]. Columns are named as in SQL. The zero value selects the first 100 rows by key.
type Query struct {
	// Where maps each column to the value it must equal, or to a [Range], [In] or [Prefix]. Nil matches NULL. A value must
	// have the field's type, be a number that fits the field, or be a string if the field has UnmarshalText. A type like
	// sql.Null also accepts its inner value. The values of an In have at most 4 MiB together.
	Where map[string]any
	// OrderBy lists the columns to sort by. A "-" before a name, as in "-cost", sorts that column in descending order.
	// The key breaks ties, in the direction of the last column. Columns sort like their Go values, and NULL sorts above
	// all values. If SQL cannot derive that order, as for an enum's name, Find sorts by the stored form and logs a
	// finding. It rejects such a column only if its type is a number with a Cmp method, such as big.Rat.
	OrderBy []string
	// Descending reverses the whole order.
	Descending bool
	// After is the [Page.Next] cursor of the previous page. Both queries must have the same order.
	After string
	// Limit is the page size. Default 100, at most 10,000.
	Limit int
}

// Range is a condition for [Query.Where] that matches the values within all of its bounds, in the order of
// [Query.OrderBy]. A nil bound, or a nil pointer, is ignored. NULL and NaN lie within no bound.
//
//	projection.Range{Min: 100, Max: 200}
//	projection.Range{Min: january, Below: february}
type Range struct {
	// Min is an inclusive lower bound, and Above an exclusive one.
	Min, Above any
	// Max is an inclusive upper bound, and Below an exclusive one.
	Max, Below any
}

// In returns a condition for [Query.Where] that matches any of at most 10,000 values. Nil matches NULL. Without values,
// it matches no row.
func In[T any](values ...T) any {
	set := make(mapping.Set, len(values))
	for i, value := range values {
		set[i] = value
	}
	return set
}

// Prefix returns a condition for [Query.Where] that matches a text column as [strings.HasPrefix] does. No character is a
// wildcard. For a type with MarshalText, it matches the marshaled text.
func Prefix(prefix string) any { return mapping.Prefix{Text: prefix} }

// Page is a result of [View.Find].
type Page[K comparable, S any] struct {
	Rows []Row[K, S]
	// Next is the cursor for Query.After, or empty on the last page. It is safe in a URL. It stays valid across
	// versions whose sort and key columns have the same types. It contains the last row's key and sort values,
	// unencrypted.
	Next string
}

// Find returns one page of the rows that q selects. For a large view, declare an index in [View.Indexes] on the columns
// that must equal a value, followed by the OrderBy columns. Each page is a separate read, so a row whose sort values
// change between pages may be missed or repeated.
//
// Find returns a [*eventstore.InvalidError] that names the column of an invalid condition or order. During a rebuild it
// chooses a version as [View.Get] does.
func (v View[K, S]) Find(ctx context.Context, db Querier, q Query, opts ...ReadOption) (_ Page[K, S], err error) {
	counted := countRead(ctx, db, v.ConsumerRef())
	defer counted.end(ctx, &err)
	r, err := v.reader(ctx, db)
	if err != nil {
		return Page[K, S]{}, err
	}
	s, err := mapping.NewSearch(r.own, mapping.Query(q))
	if err != nil {
		return Page[K, S]{}, r.wrapError(err)
	}
	page := Page[K, S]{Rows: []Row[K, S]{}}
	var next string
	collect := func(row Row[K, S], cells []wire.Cell) bool {
		if len(page.Rows) == s.Limit {
			page.Next = next
		} else if page.Rows = append(page.Rows, row); len(page.Rows) == s.Limit {
			next = s.Cursor(cells)
		}
		return true
	}
	if err := r.run(ctx, v, opts, func() (bool, error) { return scanRows(ctx, r, s, collect) }); err != nil {
		return Page[K, S]{}, err
	}
	return page, nil
}
