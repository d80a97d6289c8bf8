package valuetest

import (
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"reflect"
	"regexp"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/oklog/ulid/v2"
	shopspring "github.com/shopspring/decimal"
)

// common has the types that every place accepts.
type common struct {
	Text     string
	Status   status
	Int      int64
	Uint     uint
	Uint64   uint64
	Float    float64
	Float32  float32
	Duration time.Duration
	Time     time.Time
	Pointer  *uint64
	Array    [2]int8
	List     []string
	Other    []string
	ByInt    map[int64][]bool
	ByID     map[uuid.UUID]string

	BigInt   *big.Int
	BigValue big.Int
	Rat      *big.Rat
	Decimal  decimal.Decimal
	NullDec  decimal.NullDecimal
	Shop     shopspring.Decimal
	NullShop shopspring.NullDecimal
	Price    price
	NullText sql.NullString
	NullInt  sql.NullInt64
	NullTime sql.NullTime
	NullUint sql.Null[uint64]
	PgText   pgtype.Text
	PgInt    pgtype.Int8
	PgTime   pgtype.Timestamptz
	PgUUID   pgtype.UUID
	UUID     uuid.UUID
	NullUUID uuid.NullUUID
	ULID     ulid.ULID
	OrderID  orderID
	Addr     netip.Addr
	Prefix   netip.Prefix
}

type (
	status  string
	orderID uuid.UUID
	price   struct{ decimal.Decimal }
	money   struct {
		decimal.Decimal
		Currency string
	}
	field[T any] struct{ V T }
	skipped      struct {
		N int `msgpack:"-" json:"-"`
	}
	omitted struct {
		List []int `msgpack:",omitempty" json:",omitempty"`
	}
	unexported struct{ n int }
	Base       struct{ N int }
	shadowed   struct {
		Base
		N int
	}
	// cents implements only the database/sql conversion interfaces.
	cents struct{ n sql.NullInt64 }
)

func (c cents) Value() (driver.Value, error) { return c.n.Value() }
func (c *cents) Scan(v any) error            { return c.n.Scan(v) }

func diff(want, got any) string {
	return cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true }),
		cmp.Comparer(func(a, b time.Time) bool { return a.Format(time.RFC3339Nano) == b.Format(time.RFC3339Nano) }),
		cmp.Comparer(func(a, b float64) bool { return a == b || math.IsNaN(a) && math.IsNaN(b) }),
		cmp.Comparer(func(a, b decimal.Decimal) bool { return a == b }),
		cmp.Comparer(func(a, b big.Int) bool { return a.Cmp(&b) == 0 }),
		cmp.Comparer(func(a, b big.Rat) bool { return a.Cmp(&b) == 0 }))
}

// remedy matches the advice that every rejection must include.
var remedy = regexp.MustCompile(`: (use|give|export|remove|call|convert|clone|store|replace|limit|leave|hold|return|rename|name) `)

// check stores v in every place and reads it back. The places in refused must reject v with an error that includes a
// remedy. Every other place must return v unchanged, or the converted value that becomes lists for that place.
func check[T any](f *fixture, name string, v T, refused places, becomes map[places]T) {
	f.t.Helper()
	for place := event; place <= outcome; place <<= 1 {
		want := v
		for in, other := range becomes {
			if in&place != 0 {
				want = other
			}
		}
		got, err := roundTrip(f, place, v)
		switch {
		case (err != nil) != (refused&place != 0):
			f.t.Errorf("%s, %s: error %v, want refused: %v", name, placeNames[place], err, err == nil)
		case err == nil:
			if d := diff(want, got); d != "" {
				f.t.Errorf("%s, %s (-want +got):\n%s", name, placeNames[place], d)
			}
		case !remedy.MatchString(err.Error()):
			f.t.Errorf("%s, %s: no remedy in %q", name, placeNames[place], err)
		}
	}
}

func TestCommonTypes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	at, id := time.Date(2024, 2, 29, 12, 0, 0, 123_456_000, time.UTC), uuid.UUID{1, 2, 15: 255}
	dec, shop := decimal.MustParse("-1234567890123456.780"), shopspring.RequireFromString("123456789012345678901234567890.01")
	huge := func() *big.Int { return new(big.Int).Lsh(big.NewInt(-3), 200) }
	list := []string{"a", "b"}
	type forms = map[places]common
	for _, c := range []struct {
		name    string
		value   common
		refused places
		becomes forms
	}{
		{name: "zero and null"},
		{name: "empty", value: common{List: []string{}, ByInt: map[int64][]bool{1: {}, 2: nil}, ByID: map[uuid.UUID]string{}, Pointer: new(uint64)}},
		{name: "numbers", value: common{
			Int: math.MinInt64, Uint: math.MaxUint, Uint64: math.MaxUint64, Float: math.MaxFloat64, Float32: 0.1, Duration: math.MaxInt64,
			Pointer: new(uint64(math.MaxUint64)), Array: [2]int8{-128, 127}, BigInt: huge(), BigValue: *huge(), Rat: big.NewRat(1, 3),
		}},
		{name: "money", value: common{
			Decimal: dec, NullDec: decimal.NullDecimal{Decimal: dec, Valid: true}, Price: price{dec}, Shop: shop, NullShop: shopspring.NewNullDecimal(shop),
		}},
		{name: "nullable", value: common{
			NullText: sql.NullString{Valid: true}, NullInt: sql.NullInt64{Int64: math.MaxInt64, Valid: true},
			NullTime: sql.NullTime{Time: at, Valid: true}, NullUint: sql.Null[uint64]{V: math.MaxUint64, Valid: true},
			PgText: pgtype.Text{Valid: true}, PgInt: pgtype.Int8{Int64: math.MinInt64, Valid: true}, PgTime: pgtype.Timestamptz{Time: at, Valid: true},
		}},
		{name: "IDs", value: common{
			UUID: id, NullUUID: uuid.NullUUID{UUID: id, Valid: true}, ULID: ulid.ULID(id), OrderID: orderID(id), ByID: map[uuid.UUID]string{id: "x"},
			PgUUID: pgtype.UUID{Bytes: id, Valid: true}, Addr: netip.MustParseAddr("fe80::1%eth0"), Prefix: netip.MustParsePrefix("192.0.2.0/24"),
		}},
		{name: "text", value: common{Text: "ü\u2028'\"\\u0000<\ufffd😀", Status: "open"}},
		{name: "NUL", value: common{Text: "a\x00"}, refused: column | document},
		{name: "invalid UTF-8", value: common{List: []string{"\xff"}}, refused: column | inJSON},
		{name: "NaN", value: common{Float: math.NaN()}, refused: inJSON},
		{name: "infinity", value: common{Float: math.Inf(-1)}, refused: inJSON},
		{name: "nanoseconds", value: common{Time: at.Add(789)}, becomes: forms{column: {Time: at}}},
		{name: "time zone", value: common{Time: at.In(time.FixedZone("CET", 3600))}, refused: stateCopies, becomes: forms{inMsgpack | jsonEvent | column: {Time: at}}},
		{name: "zone with seconds", value: common{Time: at.In(time.FixedZone("LMT", 3208))}, refused: stateCopies | inJSON, becomes: forms{everywhere: {Time: at}}},
		{name: "year 12024", value: common{Time: at.AddDate(10_000, 0, 0)}, refused: inJSON},
		{name: "year 402024", value: common{Time: at.AddDate(400_000, 0, 0)}, refused: inJSON | column},
		{name: "shared memory", value: common{List: list, Other: list[1:]}, refused: stateCopies},
		{name: "shopspring scale", value: common{Shop: shopspring.New(150, -2)}, refused: jsonSnapshot},
	} {
		check(f, c.name, c.value, c.refused, c.becomes)
	}
}

func TestTypesThatSomePlacesRefuse(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	check(f, "promoted marshaler", field[money]{money{decimal.One, "EUR"}}, everywhere, nil)
	check(f, "unexported field", field[[]unexported]{[]unexported{{1}}}, everywhere, nil)
	check(f, "shadowed field", field[[]shadowed]{[]shadowed{{Base{1}, 2}}}, everywhere, nil)
	check(f, "struct keys", field[map[Base]int]{map[Base]int{{1}: 2}}, everywhere, nil)
	check(f, "any", field[any]{"text"}, everywhere&^outcome, nil)
	check(f, "loss inside any", field[any]{unexported{1}}, everywhere, nil)
	check(f, "skipped field", field[[]skipped]{[]skipped{{1}}}, everywhere&^(event|jsonEvent|outcome|cache),
		map[places]field[[]skipped]{everywhere &^ cache: {[]skipped{{}}}})
	check(f, "omitempty", omitted{[]int{}}, stateCopies&^cache, map[places]omitted{everywhere &^ (column | cache): {}})
	check(f, "Valuer", field[cents]{cents{sql.NullInt64{Int64: 5, Valid: true}}}, everywhere&^column, nil)
	check(f, "null Valuer", field[cents]{}, everywhere&^(column|outcome), nil)
	check(f, "URL", field[url.URL]{url.URL{Scheme: "https", User: url.User("ada"), Host: "example.com", Path: "/a b"}}, inJSON, nil)
	check(f, "pgtype.Numeric", field[pgtype.Numeric]{pgtype.Numeric{Int: big.NewInt(1050), Exp: -2, Valid: true}}, 0, nil)
	type raw = field[json.RawMessage]
	check(f, "raw JSON", raw{[]byte(`{"aa":[1.50,"<"],"b":null}`)}, 0, nil)
	check(f, "raw JSON, respelled", raw{[]byte(`{"b": 1.50e1,"aa":-0}`)}, jsonSnapshot,
		map[places]raw{jsonEvent | outcome: {[]byte(`{"b":1.50e1,"aa":-0}`)}, document: {[]byte(`{"aa":0,"b":15.0}`)}})
	check(f, "raw JSON, nil", raw{}, jsonSnapshot, map[places]raw{inJSON: {[]byte("null")}, column: {[]byte{}}})
}
