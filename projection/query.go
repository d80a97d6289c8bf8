package projection

import (
	"context"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// Query selects rows for [View.Find], [View.Count] and [View.Sum]. Columns are named as in SQL. The zero value selects
// all rows, of which Find returns the first 100 by key.
type Query struct {
	// Where maps each column to the value it must equal, or to a [Range], [In], [Prefix] or [Contains]. Nil matches NULL. A
	// value must have the field's type, be a number that fits the field, or be a string if the field has UnmarshalText. A
	// type like sql.Null also accepts its inner value. The values of an In have at most 4 MiB together. Every value and
	// bound is normalized like a stored value; for example, a time loses its nanoseconds.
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
	// Search is text as a user has typed it. Each of its words must start a word in one of the columns of [View.Search],
	// whatever their case and accents. Punctuation inside a word is optional, the parts of an identifier such as INV-26-7
	// keep their order, and a script without spaces is found from any character on; see docs/guides/search.md. No character
	// is an operator, and there is no ranking or stemming. Blank text matches every row, and other text without a word
	// matches none. The limits are 1,000 bytes of UTF-8 without a zero byte, and 500 characters in a word.
	Search string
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

// Contains returns a condition for [Query.Where] that matches a slice or array with an element equal to value. The value
// follows the rules of Where for the element's type. For a large view, add "[]" to the column's name in [View.Indexes].
//
//	Indexes: [][]string{{"tags[]"}}
//	Where:   map[string]any{"tags": projection.Contains("urgent")}
func Contains(value any) any { return mapping.Element{Value: value} }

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
	var page Page[K, S]
	page.Next, err = v.untyped().forQuery(q, v.Search).find(ctx, db, q, &page.Rows, opts)
	return page, err
}

// find implements [View.Find]. into is a *[]Row[K, S], which it sets only if it succeeds.
func (v *untypedView) find(ctx context.Context, db Querier, q Query, into any, opts []ReadOption) (next string, err error) {
	counted := countRead(ctx, db, v.ConsumerRef())
	defer counted.end(ctx, &err)
	r, err := v.reader(ctx, db)
	if err != nil {
		return "", err
	}
	s, err := mapping.NewSearch(r.own, mapping.Query(q))
	if err != nil {
		return "", r.wrapError(err)
	}
	if r.keepsPlan(s.TextPlan) {
		s.JoinWalk()
	}
	rows := reflect.New(valueAt(into).Type()).Elem()
	rows.Set(reflect.MakeSlice(rows.Type(), 0, 0)) // an empty page has no nil slice
	var cursor string
	collect := func(row reflect.Value, cells []wire.Cell) bool {
		n := rows.Len()
		if n == s.Limit {
			next = cursor
			return true
		}
		rows.Grow(1)
		rows.SetLen(n + 1)
		rows.Index(n).Set(row)
		if n+1 == s.Limit {
			cursor = s.Cursor(cells)
		}
		return true
	}
	read := func() (bool, error) {
		if s.Walk != nil {
			if found, err := v.scanRows(ctx, r, s.Walk, collect); err != nil || next != "" {
				return found, err
			}
			rows.SetLen(0)
		}
		return v.scanRows(ctx, r, s, collect)
	}
	if err := r.run(ctx, v, opts, read); err != nil {
		return "", err
	}
	valueAt(into).Set(rows)
	return next, nil
}

// Count returns the number of rows that meet q.Where and q.Search. It ignores the order, the cursor and the limit, so a
// list can pass the Query of any of its pages. Options, tenants, versions and errors are those of [View.Find].
//
// Count visits every matching row. It is a separate read, so it may include a write that an earlier page did not.
func (v View[K, S]) Count(ctx context.Context, db Querier, q Query, opts ...ReadOption) (int64, error) {
	return v.untyped().forQuery(q, v.Search).count(ctx, db, q, opts)
}

func (v *untypedView) count(ctx context.Context, db Querier, q Query, opts []ReadOption) (int64, error) {
	return v.total(ctx, db, opts, func(t *mapping.Table) (*mapping.Total, error) {
		return mapping.NewCount(t, mapping.Query(q))
	})
}

// Sum adds up a numeric column over the rows that [View.Count] counts, and stores the result in the variable that total
// points to. NULL adds nothing, and the sum of no rows is zero.
//
//	var cents int64
//	err := Orders.Sum(ctx, pool, q, "cents", &cents)
//
// The sum of integers or decimals is exact. Its variable is an integer, a big.Int, a big.Rat, a decimal type with
// MarshalText and UnmarshalText, or has the field's type. The sum of floats needs a float. Sum returns an
// [*eventstore.InvalidError] if the column is not numeric, or if the variable cannot hold the sum exactly. After an error
// the variable is unchanged.
func (v View[K, S]) Sum(ctx context.Context, db Querier, q Query, column string, total any, opts ...ReadOption) error {
	return v.untyped().forQuery(q, v.Search).sum(ctx, db, q, column, total, opts)
}

func (v *untypedView) sum(ctx context.Context, db Querier, q Query, column string, total any, opts []ReadOption) error {
	_, err := v.total(ctx, db, opts, func(t *mapping.Table) (*mapping.Total, error) {
		return mapping.NewSum(t, mapping.Query(q), column, total)
	})
	return err
}

// total runs the count or sum that define returns, and returns the number of its rows.
func (v *untypedView) total(ctx context.Context, db Querier, opts []ReadOption, define func(*mapping.Table) (*mapping.Total, error)) (_ int64, err error) {
	counted := countRead(ctx, db, v.ConsumerRef())
	defer counted.end(ctx, &err)
	r, err := v.reader(ctx, db)
	if err != nil {
		return 0, err
	}
	total, err := define(r.own)
	if err != nil {
		return 0, r.wrapError(err)
	}
	err = r.run(ctx, v, opts, func() (bool, error) {
		err := r.query(ctx, statement{total.SQL, total.Args, total.TextPlan}, total.Scan)
		return err == nil && total.Rows > 0, err // the guard of an emptied version gives a count of zero
	})
	if err != nil {
		return 0, err
	}
	total.Store()
	return total.Rows, nil
}

// statement is a statement of a [Query]. Its first column is never NULL.
type statement struct {
	sql  func(t *mapping.Table, guard string) string
	args []any
	plan mapping.TextPlan
}

// query runs s on the version that serves the read, and plans it as its text needs.
func (r *reader) query(ctx context.Context, s statement, read func(pgx.Rows) error) error {
	var early earlyRead
	if s.plan != mapping.NoText {
		early = func() (bool, error) { return r.searchIfReady(ctx, s, read) }
	}
	if done, err := r.locate(ctx, early); done || err != nil {
		return err
	}
	sql, args := r.scope.Restrict(r.from.Quoted, s.sql(r.from, r.guard()), s.args)
	if s.plan == mapping.NoText {
		return query(ctx, r.db, read, sql, args...)
	}
	return r.search(ctx, s.plan, read, sql, args)
}
