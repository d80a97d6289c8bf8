package projection

import (
	"cmp"
	"database/sql"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type (
	permitKey struct {
		Town   string
		Number invoiceNumber
	}
	permit struct {
		Street string
		Floors *int16
		Issued time.Time
		Closed *time.Time
		Area   float64
		Cost   decimaltest.Decimal
		Fee    centsText
		Due    wrappedTime
		Owner  uuid.UUID
		Units  sql.NullInt64
		Note   sql.NullString
	}
	permitRow = Row[permitKey, permit]
)

// modelColumn describes a column in Go terms. A nil value is NULL.
type modelColumn struct {
	name    string
	of      func(permitRow) any
	values  []any // for conditions
	compare func(a, b any) int
}

func newModelColumn[T any](name string, compare func(a, b T) int, values []T, of func(permitRow) (T, bool)) modelColumn {
	c := modelColumn{name: name, compare: func(a, b any) int { return compare(a.(T), b.(T)) }}
	c.of = func(r permitRow) any {
		if v, ok := of(r); ok {
			return v
		}
		return nil
	}
	for _, v := range values {
		c.values = append(c.values, v)
	}
	return c
}

func isNaN(v any) bool { f, ok := v.(float64); return ok && math.IsNaN(f) }

// order sorts NaN above all numbers, and NULL above NaN.
func (c modelColumn) order(a, b any) int {
	rank := func(v any) int { return slices.Index([]bool{v != nil && !isNaN(v), isNaN(v), v == nil}, true) }
	if rank(a)+rank(b) > 0 {
		return rank(a) - rank(b)
	}
	return c.compare(a, b)
}

func pick[T any](r *rand.Rand, values []T) T { return values[r.IntN(len(values))] }

// randomCondition returns a value for Query.Where, and the same condition as a function.
func (c modelColumn) randomCondition(r *rand.Rand) (any, func(any) bool) {
	switch text, isText := pick(r, c.values).(string); {
	case isText && r.IntN(2) == 0:
		return Prefix(text), func(v any) bool { return v != nil && strings.HasPrefix(v.(string), text) }
	case r.IntN(3) == 0:
		set := make([]any, r.IntN(5))
		for i := range set {
			set[i] = pick(r, append(c.values, nil))
		}
		return In(set...), func(v any) bool { return slices.ContainsFunc(set, func(w any) bool { return c.order(v, w) == 0 }) }
	}
	var b, stored [4]any
	for i := range b {
		if v := pick(r, c.values); r.IntN(3) == 0 && !isNaN(v) {
			b[i] = v
			stored[i] = v
			if at, ok := v.(time.Time); ok {
				at = at.Add(time.Duration(r.IntN(3) - 1)) // finer than the column
				b[i] = at
				stored[i] = at.Truncate(time.Microsecond)
			}
		}
	}
	return Range{b[0], b[1], b[2], b[3]}, func(v any) bool {
		for i, allowed := range [][]int{{0, 1}, {1}, {-1, 0}, {-1}} {
			if b[i] != nil && (v == nil || isNaN(v) || !slices.Contains(allowed, c.compare(v, stored[i]))) {
				return false
			}
		}
		return true
	}
}

// Find returns the same rows as a filter and a sort in Go, for random conditions, orders and page sizes.
func TestFindMatchesAModel(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	texts := []string{"", "a", "a%", "a_b", "ab", `a\`, `a\b`, "B", "é", "éa", "\U0010FFFF", "\U0010FFFFx", `"{,NULL}'`, "NULL", "NaN"}
	times := []time.Time{time.Unix(-1, 999_999_000), time.Unix(0, 0), time.Unix(0, 1000), time.Date(2024, 1, 1, 0, 0, 0, 0, time.FixedZone("", 7200))}
	dues := []wrappedTime{{times[0]}, {times[3]}, {times[3].UTC()}, {times[3].UTC().Add(time.Hour)}}
	floors, units, fees := []int16{math.MinInt16, 0, 2, 10}, []int64{-3, 9, 10}, []centsText{-250, 900, 1000, 10_000}
	areas := []float64{math.Inf(-1), -0.5, 0, 0.1, math.Inf(1), math.NaN()}
	costs := []decimaltest.Decimal{decimaltest.New(-1, 0), decimaltest.New(95, -1), decimaltest.New(950, -2), decimaltest.New(1, 30)}
	owners := []uuid.UUID{{}, {0x0a}, {0xa0}, uuid.Max}

	rows := make([]permitRow, 60)
	var numbers []invoiceNumber
	for i := range rows {
		s := permit{
			Street: pick(r, texts), Issued: pick(r, times), Area: pick(r, areas), Cost: pick(r, costs), Fee: pick(r, fees), Due: pick(r, dues),
			Owner: pick(r, owners), Units: sql.NullInt64{Int64: pick(r, units), Valid: r.IntN(3) > 0},
			Note:   sql.NullString{String: pick(r, texts), Valid: r.IntN(3) > 0},
			Floors: pick(r, []*int16{nil, &floors[i%4]}), Closed: pick(r, []*time.Time{nil, &times[i%4]}),
		}
		numbers = append(numbers, invoiceNumber(i-20))
		rows[i] = permitRow{permitKey{pick(r, texts[:8]), numbers[i]}, s}
	}
	v := View[permitKey, permit]{Name: "permits", Version: 1, Events: testEvents, Folds: []Fold[permitKey, permit]{On(
		func(e Event[added]) permitKey { return rows[e.Payload.N].Key }, func(_ permit, e Event[added]) permit { return rows[e.Payload.N].State })}}
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", firstNumbers(int64(len(rows)))...)))

	columns := []modelColumn{
		newModelColumn("town", strings.Compare, texts, func(r permitRow) (string, bool) { return r.Key.Town, true }),
		newModelColumn("number", cmp.Compare, numbers, func(r permitRow) (invoiceNumber, bool) { return r.Key.Number, true }),
		newModelColumn("floors", cmp.Compare, floors, func(r permitRow) (int16, bool) { return *cmp.Or(r.State.Floors, new(int16)), r.State.Floors != nil }),
		newModelColumn("issued", time.Time.Compare, times, func(r permitRow) (time.Time, bool) { return r.State.Issued, true }),
		newModelColumn("closed", time.Time.Compare, times, func(r permitRow) (time.Time, bool) {
			return *cmp.Or(r.State.Closed, new(time.Time)), r.State.Closed != nil
		}),
		newModelColumn("area", cmp.Compare, areas, func(r permitRow) (float64, bool) { return r.State.Area, true }),
		newModelColumn("cost", decimaltest.Decimal.Cmp, costs, func(r permitRow) (decimaltest.Decimal, bool) { return r.State.Cost, true }),
		newModelColumn("fee", cmp.Compare, fees, func(r permitRow) (centsText, bool) { return r.State.Fee, true }),
		newModelColumn("due", func(a, b wrappedTime) int { return a.Compare(b.Time) }, dues, func(r permitRow) (wrappedTime, bool) { return r.State.Due, true }),
		newModelColumn("owner", func(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) }, owners, func(r permitRow) (uuid.UUID, bool) { return r.State.Owner, true }),
		newModelColumn("units", cmp.Compare, units, func(r permitRow) (int64, bool) { return r.State.Units.Int64, r.State.Units.Valid }),
	}
	// Text outside the key sorts by the database's collation.
	collated := livetest.QueryColumn[string](t, w.pool, "SELECT unnest($1::text[]) ORDER BY 1", texts)
	collate := func(a, b string) int { return cmp.Compare(slices.Index(collated, a), slices.Index(collated, b)) }
	columns = append(columns,
		newModelColumn("street", collate, texts, func(r permitRow) (string, bool) { return r.State.Street, true }),
		newModelColumn("note", collate, texts, func(r permitRow) (string, bool) { return r.State.Note.String, r.State.Note.Valid }))

	for round := range 150 {
		q, want := Query{Where: map[string]any{}, Descending: r.IntN(2) == 0, Limit: 2 + r.IntN(12)}, slices.Clone(rows)
		for _, i := range r.Perm(len(columns))[:min(r.IntN(4), 2)] {
			condition, matches := columns[i].randomCondition(r)
			q.Where[columns[i].name] = condition
			want = slices.DeleteFunc(want, func(row permitRow) bool { return !matches(columns[i].of(row)) })
		}
		order, signs := r.Perm(len(columns))[:r.IntN(4)], []int{}
		sign := 1
		for _, i := range order {
			sign = pick(r, []int{1, -1})
			signs, q.OrderBy = append(signs, sign), append(q.OrderBy, map[int]string{-1: "-"}[sign]+columns[i].name)
		}
		order, signs = append(order, 0, 1), append(signs, sign, sign)
		slices.SortFunc(want, func(a, b permitRow) (result int) {
			for n, i := range order {
				result = cmp.Or(result, signs[n]*columns[i].order(columns[i].of(a), columns[i].of(b)))
			}
			return result
		})
		if q.Descending {
			slices.Reverse(want)
		}
		var gotKeys, wantKeys []invoiceNumber
		for _, row := range want {
			wantKeys = append(wantKeys, row.Key.Number)
		}
		for more := true; more && len(gotKeys) <= len(rows); more = q.After != "" {
			page, err := v.Find(t.Context(), w.pool, q)
			if err != nil {
				t.Fatalf("round %d, %+v: %v", round, q, err)
			}
			for _, row := range page.Rows {
				gotKeys = append(gotKeys, row.Key.Number)
			}
			q.After = page.Next
		}
		if n, err := v.Count(t.Context(), w.pool, q); err != nil || n != int64(len(want)) {
			t.Fatalf("round %d, %+v: Count is %d, %v; want %d", round, q, n, err, len(want))
		}
		if !slices.Equal(gotKeys, wantKeys) {
			t.Fatalf("round %d, %+v:\ngot  %v\nwant %v", round, q, gotKeys, wantKeys)
		}
	}
}
