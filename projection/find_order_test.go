package projection

import (
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type centsText int64

func (c centsText) MarshalText() ([]byte, error) {
	return []byte(big.NewRat(int64(c), 100).FloatString(2)), nil
}

func (c *centsText) UnmarshalText(text []byte) error {
	r, ok := new(big.Rat).SetString(string(text))
	if !ok {
		return fmt.Errorf("%q is not a number", text)
	}
	*c = centsText(new(big.Int).Quo(r.Mul(r, big.NewRat(100, 1)).Num(), r.Denom()).Int64())
	return nil
}

// naiveCents formats negative values as text that is not a valid number.
type naiveCents int64

func (c naiveCents) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%d.%02d", c/100, c%100), nil
}

func (c *naiveCents) UnmarshalText(text []byte) error {
	var whole, part naiveCents
	_, err := fmt.Sscanf(string(text), "%d.%d", &whole, &part)
	*c = whole*100 + part
	return err
}

type invoiceNumber int64

func (n invoiceNumber) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "№%d/A", n), nil }

func (n *invoiceNumber) UnmarshalText(text []byte) error {
	parsed, err := strconv.ParseInt(strings.Trim(string(text), "№/A"), 10, 64)
	*n = invoiceNumber(parsed)
	return err
}

// releaseNumber looks like a decimal, but 1.10 follows 1.9.
type releaseNumber struct{ major, minor int }

func (r releaseNumber) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%d.%d", r.major, r.minor), nil
}

func (r *releaseNumber) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), "%d.%d", &r.major, &r.minor)
	return err
}

type (
	wrappedPrice struct{ decimaltest.Decimal }
	wrappedTime  struct{ time.Time }
)

// ascending has columns whose Go values increase with n, but whose stored forms sort differently. The nullable columns
// are NULL for n = 1,000.
type ascending struct {
	Cents    centsText
	Naive    naiveCents
	Price    wrappedPrice
	Due      wrappedTime
	Optional *centsText
	Stock    sql.NullInt64
	Seen     sql.NullTime
	Tip      sql.Null[centsText]
	Count    pgtype.Int8
	Total    decimaltest.Decimal `db:",jsonb"`
}

func ascendingAt(n int64) ascending {
	at, valid := time.Unix(n, 0).In(time.FixedZone("", -int(n%12)*3600)), n != 1000
	row := ascending{
		centsText(n * 100), naiveCents(n*100 + 2000), wrappedPrice{decimaltest.New(n, 0)}, wrappedTime{at}, nil,
		sql.NullInt64{Int64: n % 1000, Valid: valid}, sql.NullTime{Time: at, Valid: valid}, sql.Null[centsText]{V: centsText(n * 100), Valid: valid},
		pgtype.Int8{Int64: n % 1000, Valid: valid}, decimaltest.New(n, 0),
	}
	if valid {
		row.Optional = &row.Cents
	}
	return row
}

func TestFindSortsByGoValues(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := View[invoiceNumber, ascending]{
		Name: "ascending", Version: 1, Events: testEvents, Indexes: [][]string{{"cents"}, {"stock"}, {"seen", "due", "naive"}},
		Folds: []Fold[invoiceNumber, ascending]{On(
			func(e Event[added]) invoiceNumber { return invoiceNumber(e.Payload.N) },
			func(_ ascending, e Event[added]) ascending { return ascendingAt(e.Payload.N) })},
	}
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{10}, added{1000}, added{-2}, added{100}, added{9}, added{-11})))
	find := func(q Query) (keys []invoiceNumber) {
		t.Helper()
		for q.Limit = 2; len(keys) < 10; {
			page, err := v.Find(t.Context(), w.pool, q)
			livetest.Check(t, err)
			for _, r := range page.Rows {
				keys = append(keys, r.Key)
			}
			if q.After = page.Next; q.After == "" {
				break
			}
		}
		return keys
	}
	want := []invoiceNumber{-11, -2, 9, 10, 100, 1000}
	for _, order := range []string{"", "key", "cents", "naive", "price", "due", "optional", "stock", "seen", "tip", "count", "total"} {
		up, down := find(Query{OrderBy: strings.Fields(order)}), find(Query{OrderBy: strings.Fields(order), Descending: true})
		if slices.Reverse(down); !slices.Equal(up, want) || !slices.Equal(down, want) {
			t.Errorf("by %q: ascending %v, descending in reverse %v", order, up, down)
		}
	}
	var all []invoiceNumber
	for r, err := range v.All(t.Context(), w.pool) {
		livetest.Check(t, err)
		all = append(all, r.Key)
	}
	if !slices.Equal(all, want) {
		t.Errorf("All returned %v, want ascending keys", all)
	}
	for key, conditions := range map[invoiceNumber][]map[string]any{
		9:    {{"cents": "9"}, {"price": "9.00"}, {"due": wrappedTime{time.Unix(9, 0).UTC()}}, {"seen": time.Unix(9, 0).UTC()}, {"stock": 9}},
		1000: {{"stock": nil}, {"count": nil}, {"seen": sql.NullTime{}}, {"optional": nil}},
	} {
		for _, where := range conditions {
			if got := find(Query{Where: where}); !slices.Equal(got, []invoiceNumber{key}) {
				t.Errorf("where %v: %v, want %v", where, got, key)
			}
		}
	}

	table, err := v.table()
	livetest.Check(t, err)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = tx.Exec(t.Context(), "SET LOCAL enable_sort = off")
	livetest.Check(t, err)
	for _, column := range []string{"key", "cents", "stock"} {
		s, err := mapping.NewSearch(table, mapping.Query{OrderBy: []string{column}})
		livetest.Check(t, err)
		var plan string
		livetest.Check(t, tx.QueryRow(t.Context(), "EXPLAIN (FORMAT JSON) "+s.SQL(table, ""), s.Args...).Scan(&plan))
		if strings.Contains(plan, "Sort") {
			t.Errorf("no index serves %s: %s", column, plan)
		}
	}
}

// quantity is stored as a word for -1, and has irregular text for a few values that sampling does not find.
type quantity int64

func (q quantity) MarshalText() ([]byte, error) {
	if q == -1 {
		return []byte("it's unlimited"), nil
	}
	if q >= 777 && q < 780 {
		return []byte(strings.Repeat("?", int(q-776))), nil
	}
	return fmt.Appendf(nil, "%d pcs", q), nil
}

func (q *quantity) UnmarshalText(text []byte) error {
	switch text[0] {
	case '?':
		*q = quantity(776 + len(text))
		return nil
	case 'i':
		*q = -1
		return nil
	}
	_, err := fmt.Sscanf(string(text), "%d pcs", q)
	return err
}

func TestOrderIndexesNeverBlockWritesOrInstall(t *testing.T) {
	t.Parallel()
	v := View[quantity, quantity]{Name: "stock", Version: 1, Events: testEvents, Indexes: [][]string{{"value"}}, Folds: []Fold[quantity, quantity]{On(
		func(e Event[added]) quantity { return quantity(e.Payload.N) }, func(_ quantity, e Event[added]) quantity { return quantity(e.Payload.N) })}}
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{779}, added{10}, added{777}, added{9}, added{778}, added{-1}, added{0}, added{-2})))
	var keys []quantity
	for q := (Query{Limit: 1}); len(keys) == 0 || q.After != ""; {
		page, err := v.Find(t.Context(), w.pool, q)
		livetest.Check(t, err)
		keys, q.After = append(keys, page.Rows[0].Key), page.Next
	}
	if want := []quantity{-2, -1, 0, 9, 10, 777, 778, 779}; !slices.Equal(keys, want) {
		t.Errorf("got %v, want %v", keys, want)
	}

	const extra = " FROM pg_index WHERE indrelid = 'readmodels.stock_v1'::regclass AND indexprs IS NOT NULL"
	w.exec(queryValue[string](w, "SELECT 'DROP INDEX ' || string_agg(indexrelid::regclass::text, ', ')"+extra))
	w.install(v)
	if n := queryValue[int](w, "SELECT count(*)::int"+extra); n != 0 {
		t.Errorf("Install built %d expression indexes on a table with rows", n)
	}
}

func TestColumnWithoutAnOrderIsDeclaredOrRefused(t *testing.T) {
	t.Parallel()
	type row struct {
		Level   slog.Level
		Address netip.Addr
		Ratio   big.Rat
		Release releaseNumber
		Money   struct{ Amount decimaltest.Decimal }
		Numbers []int

		Label  slog.Level `db:",text"`
		Note   slog.Level `db:",unsorted"`
		Stream eventstore.StreamID
	}
	v := successor(1, func(int64) row { return row{} })
	_, err := v.untyped().compile()
	if got := fmt.Sprint(err); strings.Count(got, "is stored as text") != 2 || !strings.Contains(got, `db:"level,unsorted"`) || !strings.Contains(got, `db:"address,text"`) {
		t.Errorf("got %v, want the tags for Level and Address", err)
	}

	table, err := View[slog.Level, row]{Name: "levels"}.table()
	livetest.Check(t, err)
	for order, refused := range map[string]bool{
		"key": true, "level": true, "address": true, "ratio": true, "release": true, "money": true, "numbers": true, "note": true,
		"": false, "label": false, "stream": false,
	} {
		_, err := mapping.NewSearch(table, mapping.Query{OrderBy: strings.Fields(order), Where: map[string]any{"note": slog.LevelWarn}})
		if invalid, ok := errors.AsType[*eventstore.InvalidError](err); ok != refused || ok && invalid.Value != order || !ok && err != nil {
			t.Errorf("by %q: got %v, want a refusal: %t", order, err, refused)
		}
	}
}
