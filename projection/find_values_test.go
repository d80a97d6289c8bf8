package projection

import (
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/big"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestFindConvertsNumbersAndNullableValues(t *testing.T) {
	t.Parallel()
	type row struct {
		Price decimaltest.Decimal
		Tax   decimaltest.NullDecimal
		Owner uuid.NullUUID
		Stock sql.NullInt64
	}
	v := successor(1, func(n int64) row {
		return row{decimaltest.New(-n, 0), decimaltest.NullDecimal{Decimal: decimaltest.New(n, -1), Valid: true},
			uuid.NullUUID{UUID: uuid.UUID{byte(n)}, Valid: true}, sql.NullInt64{Int64: n, Valid: true}}
	})
	w := newFixture(t, v)
	w.append("a", added{2})
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("b", added{3})))
	for _, where := range []map[string]any{
		{"price": -2}, {"tax": decimaltest.New(2, -1)}, {"tax": 0.2}, {"tax": float32(0.2)}, {"owner": uuid.UUID{2}}, {"stock": 2},
	} {
		if page, err := v.Find(t.Context(), w.pool, Query{Where: where}); err != nil || len(page.Rows) != 1 || page.Rows[0].Key != "a" {
			t.Errorf("where %v: got %+v, %v; want only row a", where, page, err)
		}
	}
	for _, where := range []map[string]any{{"price": math.NaN()}, {"tax": true}, {"owner": 2}, {"stock": 2.5}} {
		_, err := v.Find(t.Context(), w.pool, Query{Where: where})
		mustBe[*eventstore.InvalidError](t, err)
	}
}

// wrappedAmount is stored as text, and sorted as a number.
type wrappedAmount struct{ decimaltest.Decimal }

type extremeRow struct {
	Price  decimaltest.Decimal
	Tax    decimaltest.NullDecimal
	Fee    sql.Null[decimaltest.Decimal]
	Amount wrappedAmount
	Parts  []decimaltest.Decimal
	Big    *big.Int
	Note   string
	Raw    json.RawMessage `db:",jsonb"`
	At     time.Time
	N      int64
	U      uint64
	F      float64
	OK     bool
	ID     uuid.UUID
	Data   []byte
}

// wantInvalid checks that err blames the reader's input in field, and returns its details.
func wantInvalid(t *testing.T, err error, field string) *eventstore.InvalidError {
	t.Helper()
	e := mustBe[*eventstore.InvalidError](t, err)
	if e.Field != field || strings.Contains(e.Error(), "fold") {
		t.Errorf("got %v, want an error about %s without advice for a fold", err, field)
	}
	return e
}

func TestValuesThatPostgreSQLCannotHoldAreInvalid(t *testing.T) {
	v := successor(1, func(int64) extremeRow { return extremeRow{} })
	huge, long := decimaltest.New(1, 2_000_000_000), strings.Repeat("1", 8<<20) // encoding or parsing them would take minutes
	for column, values := range map[string][]any{
		"price":  {"1e2000000000", Range{Min: "1e200000"}, "1e-20000", "1e131072", huge, &huge, In(huge), long},
		"tax":    {"1e2000000000", huge},
		"fee":    {huge, decimaltest.New(1, 131072)},
		"amount": {Range{Max: "1e2000000000"}, Range{Max: "1e200000"}},
		"parts":  {[]decimaltest.Decimal{huge}},
		"big":    {long, long[:131073], new(big.Int).Lsh(big.NewInt(1), 1<<28)},
		"note":   {Prefix(long), "a\x00", "\xff", In(strings.Fields(strings.Repeat(long[:200_000]+" ", 30))...)},
		"raw":    {json.RawMessage(`[1e200000]`), json.RawMessage(`"\ud800"`), json.RawMessage(`"\u0000"`), json.RawMessage(`{`)},
		"at":     {time.Date(300_000, 1, 1, 0, 0, 0, 0, time.UTC)},
	} {
		for _, value := range values {
			_, err := v.Find(t.Context(), noDatabase{}, Query{Where: map[string]any{column: value}})
			if e := wantInvalid(t, err, "Where"); e.Value != column {
				t.Errorf("got %v, want an error that names %s", err, column)
			}
		}
	}
	for _, key := range []string{"a\x00", "\xff"} {
		_, err := v.Get(t.Context(), noDatabase{}, key)
		wantInvalid(t, err, "key")
		for _, err := range v.Watch(t.Context(), new(pgxpool.Pool), key) {
			wantInvalid(t, err, "key")
		}
	}
}

func TestLargeValuesAreFound(t *testing.T) {
	t.Parallel()
	type document struct {
		Text  string
		Data  []byte
		Lines []string
	}
	text := strings.Repeat("x", 300<<10)
	v := successor(1, func(int64) document { return document{text, []byte(text), []string{text}} })
	w := newFixture(t, v)
	table, err := v.table()
	livetest.Check(t, err)
	livetest.Exec(t, w.pool, "INSERT INTO "+table.Quoted+" VALUES ('k', $1::text, convert_to($1::text, 'UTF8'), jsonb_build_array($1::text))", text)
	page, err := v.Find(t.Context(), w.pool, Query{Where: map[string]any{"text": text, "data": []byte(text), "lines": []string{text}}})
	if err != nil || len(page.Rows) != 1 {
		t.Errorf("Find returned %d rows and %v, want one row", len(page.Rows), err)
	}
	if _, err := v.Get(t.Context(), w.pool, text); !errors.Is(err, ErrNotFound) {
		t.Errorf("Get returned %v, want ErrNotFound", err)
	}
}

// A cursor's checksum is no signature, so a client can put any text in it.
func TestCursorValuesAreChecked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := successor(1, func(int64) extremeRow { return extremeRow{} })
	w := newFixture(t, v)
	table, err := v.table()
	livetest.Check(t, err)
	for column, c := range map[string]struct{ valid, invalid []string }{
		"price":  {[]string{"-0.5", "1e131071", "1e-16383", "NaN"}, []string{"1e131072", "1e-16384", "1e99999999999", "", "."}},
		"amount": {[]string{"1.5"}, []string{"x", "1e200000"}},
		"fee":    {[]string{`{"V": "1.5", "Valid": true}`}, []string{`{"V": "x", "Valid": true}`, `{"V": "1e200000", "Valid": true}`, `{`}},
		"note":   {[]string{"", strings.Repeat("x", 4<<20)}, []string{"\x00"}},
		"at": {
			[]string{"2024-02-29 01:02:03.5+00", "4713-01-01 00:00:00+00 BC", "0001-02-29 00:00:00+00 BC", "294000-12-31 23:59:59.999999+00"},
			[]string{"2023-02-29 01:02:03+00", "300000-01-01 00:00:00+00", "0000-01-01 00:00:00+00", "soon"},
		},
		"n":    {[]string{"-9223372036854775808"}, []string{"9223372036854775808", "1.5"}},
		"u":    {[]string{"18446744073709551615"}, []string{"1e30"}},
		"f":    {[]string{"5e-324", "+Inf", "NaN", "-0"}, []string{"1e-400", "1e400", "x"}},
		"ok":   {[]string{"true"}, []string{"maybe"}},
		"id":   {[]string{uuid.Max.String()}, []string{"urn:uuid:" + uuid.Max.String()}},
		"data": {[]string{`\x`, `\x0a`}, []string{`\x0`, `\`}},
	} {
		terms, err := table.Ordering("OrderBy", []string{column}, true)
		livetest.Check(t, err)
		find := func(value string) error {
			data, _ := json.Marshal([]string{value, "k"})
			signed := fmt.Appendf(nil, "%s false,%s %s,key text", data, terms[0].Of(column), terms[0].SQL)
			cursor := base64.RawURLEncoding.EncodeToString(data) + "." + strconv.FormatUint(uint64(crc32.ChecksumIEEE(signed)), 36)
			_, err := v.Find(t.Context(), w.pool, Query{OrderBy: []string{column}, After: cursor})
			return err
		}
		for _, value := range c.valid {
			if err := find(value); err != nil {
				t.Errorf("%s after %q: %v", column, value, err)
			}
		}
		for _, value := range c.invalid {
			if e := wantInvalid(t, find(value), "After"); !strings.Contains(e.Remedy, "changes the type") {
				t.Errorf("got %v, want a remedy that mentions a change of type", e)
			}
		}
	}
}

func TestKeyBeyondAnEarlierReleasesColumnIsInvalid(t *testing.T) {
	t.Parallel()
	v := View[uint64, count]{Name: "narrow", Version: 1, Events: testEvents,
		Folds: []Fold[uint64, count]{On(func(Event[added]) uint64 { return 1 }, count.added)}}
	w := newFixture(t, v)
	w.exec("DROP VIEW readmodels.narrow; ALTER TABLE readmodels.narrow_v1 ALTER key TYPE bigint")
	w.exec("INSERT INTO readmodels.narrow_v1 VALUES (1, 0, 0, 0)")
	_, err := v.Get(t.Context(), w.pool, math.MaxUint64)
	wantInvalid(t, err, "key")
	for _, err := range v.Watch(t.Context(), w.pool, math.MaxUint64) {
		wantInvalid(t, err, "key")
		break
	}
}
