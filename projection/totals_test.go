package projection

import (
	"database/sql"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	short "github.com/govalues/decimal"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

type summedRow struct {
	Small    int8
	Huge     int64
	Unsigned uint64
	Price    decimaltest.Decimal
	Fine     decimaltest.Decimal
	Tax      decimaltest.NullDecimal
	Tagged   centsText `db:",numeric"`
	Stock    sql.NullInt64
	Exact    pgtype.Numeric
	Missing  *int
	Ratio    float64
	Spent    time.Duration
	Name     string
	Fee      centsText
	At       time.Time
	Lines    []int
}

func TestCountAndSum(t *testing.T) {
	t.Parallel()
	v := successor(1, func(n int64) summedRow {
		return summedRow{
			Small: 100, Huge: math.MaxInt64, Unsigned: math.MaxUint64, Price: decimaltest.New(n, -1),
			Fine: decimaltest.MustParse("1.00000000000000000000001"), Tax: decimaltest.NullDecimal{Decimal: decimaltest.New(n, 0), Valid: n > 1},
			Tagged: centsText(n * 25), Stock: sql.NullInt64{Int64: n, Valid: n < 3}, Exact: pgtype.Numeric{Int: big.NewInt(n), Exp: -2, Valid: true},
			Ratio: float64(n) / 4, Spent: time.Duration(n) * time.Second,
		}
	})
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	w.append("a", added{1})
	w.append("b", added{2})
	fresh := AtLeast(w.append("c", added{4}))

	t.Run("count ignores paging", func(t *testing.T) {
		q := Query{Where: map[string]any{"price": Range{Above: 0.1}}, OrderBy: []string{"-price"}, Limit: 1}
		for range 2 {
			if n, err := v.Count(t.Context(), w.pool, q, fresh); err != nil || n != 2 {
				t.Errorf("%+v: got %d, %v; want 2", q, n, err)
			}
			page, err := v.Find(t.Context(), w.pool, q)
			livetest.Check(t, err)
			q.After = page.Next
		}
		_, err := v.Count(t.Context(), w.pool, Query{Where: map[string]any{"cost": 1}})
		wantInvalid(t, err, "Where")
	})
	t.Run("exact", func(t *testing.T) {
		for _, c := range []struct {
			column string
			total  any
			want   string
		}{
			{"small", new(int), "300"},
			{"small", new(decimaltest.Decimal), "300"},
			{"huge", new(big.Int), "27670116110564327421"},
			{"unsigned", new(big.Int), "55340232221128654845"},
			{"price", new(decimaltest.Decimal), "0.7"},
			{"price", new(big.Rat), "7/10"},
			{"fine", new(decimaltest.Decimal), "3.00000000000000000000003"},
			{"tax", new(int64), "6"},
			{"tax", new(decimaltest.NullDecimal), "{6 true}"},
			{"tagged", new(centsText), "175"},
			{"stock", new(int64), "3"},
			{"stock", new(sql.NullInt64), "{3 true}"},
			{"exact", new(decimaltest.Decimal), "0.07"},
			{"missing", new(7), "0"},
			{"ratio", new(float64), "1.75"},
			{"spent", new(time.Duration), "7s"},
		} {
			err := v.Sum(t.Context(), w.pool, Query{Limit: 1}, c.column, c.total, fresh)
			got := fmt.Sprint(reflect.ValueOf(c.total).Elem())
			if s, ok := c.total.(fmt.Stringer); ok {
				got = s.String()
			}
			if err != nil || got != c.want {
				t.Errorf("%s into %T: got %s, %v; want %s", c.column, c.total, got, err, c.want)
			}
		}
	})
	t.Run("no rows", func(t *testing.T) {
		none := Query{Where: map[string]any{"key": In[string]()}}
		total := 7
		if err := v.Sum(t.Context(), w.pool, none, "small", &total); err != nil || total != 0 {
			t.Errorf("got the sum %d, %v; want 0", total, err)
		}
		if n, err := v.Count(t.Context(), w.pool, none); err != nil || n != 0 {
			t.Errorf("got the count %d, %v; want 0", n, err)
		}
	})
	t.Run("refused", func(t *testing.T) {
		kept := int64(7)
		for _, c := range []struct {
			column      string
			total       any
			field, want string
		}{
			{"huge", &kept, "total", "big.Int"},
			{"price", &kept, "total", "exactly"},
			{"small", new(int8), "total", "exactly"},
			{"unsigned", new(uint64), "total", "exactly"},
			{"price", new(big.Int), "total", "exactly"},
			{"fine", new(short.Decimal), "total", "exactly"},
			{"price", new(float64), "total", "a decimal"},
			{"ratio", &kept, "total", "float64"},
			{"small", kept, "total", "pointer"},
			{"small", nil, "total", "pointer"},
			{"small", (*int)(nil), "total", "pointer"},
			{"small", new(time.Time), "total", "pointer"},
			{"name", &kept, "column", "not numeric"},
			{"at", &kept, "column", "not numeric"},
			{"lines", &kept, "column", "not numeric"},
			{"fee", &kept, "column", `db:",numeric"`},
			{"cost", &kept, "column", "not a column"},
		} {
			e := wantInvalid(t, v.Sum(t.Context(), w.pool, Query{}, c.column, c.total, fresh), c.field)
			if !strings.Contains(e.Error(), c.want) || !strings.Contains(e.Error(), c.column) || kept != 7 {
				t.Errorf("%s into %T: got %d, %v; want 7 and an error with the column and %q", c.column, c.total, kept, e, c.want)
			}
		}
	})
}

// foldedEmail is lowered when it is read back, so a row holds the lowered text.
type foldedEmail string

func (e foldedEmail) MarshalText() ([]byte, error) { return []byte(e), nil }

func (e *foldedEmail) UnmarshalText(text []byte) error {
	*e = foldedEmail(strings.ToLower(string(text)))
	return nil
}

// A value that a fold has stored selects its row in every condition that includes the value, and in no other.
func TestConditionsAreNormalizedLikeStoredValues(t *testing.T) {
	t.Parallel()
	type row struct {
		At      time.Time
		Early   time.Time
		Maybe   *time.Time
		Seen    sql.NullTime
		Due     wrappedTime
		Ratio   float32
		Email   foldedEmail
		Contact sql.Null[foldedEmail]
	}
	at := time.Date(2024, 5, 6, 7, 8, 9, 123_456_789, time.FixedZone("", 7200))
	early := time.Unix(-5, 999)
	const email = foldedEmail("Ada@Example.com")
	v := View[time.Time, row]{Name: "normalized", Version: 1, Events: testEvents, Folds: []Fold[time.Time, row]{On(
		func(Event[added]) time.Time { return at },
		func(row, Event[added]) row {
			return row{at, early, new(at), sql.NullTime{Time: at, Valid: true}, wrappedTime{at}, 0.1, email, sql.Null[foldedEmail]{V: email, Valid: true}}
		})}}
	w := newFixture(t, v)
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	_, err := v.Get(t.Context(), w.pool, at)
	livetest.Check(t, err)
	for column, value := range map[string]any{
		"key": at, "at": at, "early": early, "maybe": &at, "seen": at, "due": wrappedTime{at}, "ratio": 0.1, "email": email, "contact": email,
	} {
		for want, conditions := range [][]any{
			{Range{Above: value}, Range{Below: value}},
			{value, In(value, value), Range{Min: value}, Range{Max: value}},
		} {
			for _, condition := range conditions {
				page, err := v.Find(t.Context(), w.pool, Query{Where: map[string]any{column: condition}})
				if err != nil || len(page.Rows) != want {
					t.Errorf("%s %+v: got %d rows, %v; want %d", column, condition, len(page.Rows), err, want)
				}
			}
		}
	}
}
