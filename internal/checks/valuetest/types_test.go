package valuetest

import (
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/oklog/ulid/v2"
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
	Addr     netip.Addr   `db:",unsorted"`
	Prefix   netip.Prefix `db:",unsorted"`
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

func TestCommonTypes(t *testing.T) {
	t.Parallel()
	f := NewFixture(t)
	at, id := time.Date(2024, 2, 29, 12, 0, 0, 123_456_000, time.UTC), uuid.UUID{1, 2, 15: 255}
	dec := decimal.MustParse("-1234567890123456.780")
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
			Decimal: dec, NullDec: decimal.NullDecimal{Decimal: dec, Valid: true}, Price: price{dec},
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
		{name: "NUL", value: common{Text: "a\x00"}, becomes: forms{column | document: {Text: "a\ufffd"}}},
		{name: "invalid UTF-8", value: common{List: []string{"\xff"}}, refused: inJSON &^ document, becomes: forms{column | document: {List: []string{"\ufffd"}}}},
		{name: "NaN", value: common{Float: math.NaN()}, refused: inJSON},
		{name: "infinity", value: common{Float: math.Inf(-1)}, refused: inJSON},
		{name: "nanoseconds", value: common{Time: at.Add(789)}, becomes: forms{column: {Time: at}}},
		{name: "time zone", value: common{Time: at.In(time.FixedZone("CET", 3600))}, refused: stateCopies, becomes: forms{event | sagaState | jsonEvent | column: {Time: at}}},
		{name: "zone with seconds", value: common{Time: at.In(time.FixedZone("LMT", 3208))}, refused: stateCopies | inJSON, becomes: forms{everywhere &^ command: {Time: at}}},
		{name: "year 12024", value: common{Time: at.AddDate(10_000, 0, 0)}, refused: inJSON},
		{name: "year 402024", value: common{Time: at.AddDate(400_000, 0, 0)}, refused: inJSON | column},
		{name: "shared memory", value: common{List: list, Other: list[1:]}, refused: stateCopies},
	} {
		Check(f, c.name, c.value, c.refused, c.becomes)
	}
}

func TestTypesThatSomePlacesRefuse(t *testing.T) {
	t.Parallel()
	f := NewFixture(t)
	Check(f, "promoted marshaler", field[money]{money{decimal.One, "EUR"}}, everywhere, nil)
	Check(f, "unexported field", field[[]unexported]{[]unexported{{1}}}, everywhere, nil)
	Check(f, "shadowed field", field[[]shadowed]{[]shadowed{{Base{1}, 2}}}, everywhere, nil)
	Check(f, "struct keys", field[map[Base]int]{map[Base]int{{1}: 2}}, everywhere, nil)
	Check(f, "any", field[any]{"text"}, everywhere&^outcome, nil)
	Check(f, "loss inside any", field[any]{unexported{1}}, everywhere, nil)
	Check(f, "skipped field", field[[]skipped]{[]skipped{{1}}}, everywhere&^(event|jsonEvent|outcome|cache),
		map[places]field[[]skipped]{everywhere &^ cache: {[]skipped{{}}}})
	Check(f, "omitempty", omitted{[]int{}}, stateCopies&^cache, map[places]omitted{everywhere &^ (column | cache): {}})
	Check(f, "Valuer", field[cents]{cents{sql.NullInt64{Int64: 5, Valid: true}}}, everywhere&^column, nil)
	Check(f, "null Valuer", field[cents]{}, everywhere&^(column|outcome), nil)
	Check(f, "URL", field[url.URL]{url.URL{Scheme: "https", User: url.User("ada"), Host: "example.com", Path: "/a b"}}, inJSON, nil)
	Check(f, "pgtype.Numeric", field[pgtype.Numeric]{pgtype.Numeric{Int: big.NewInt(1050), Exp: -2, Valid: true}}, 0, nil)
	type raw = field[json.RawMessage]
	Check(f, "raw JSON", raw{[]byte(`{"aa":[1.50,"<"],"b":null}`)}, 0, nil)
	Check(f, "raw JSON, respelled", raw{[]byte(`{"b": 1.50e1,"aa":-0}`)}, JSONSnapshot,
		map[places]raw{jsonEvent | outcome: {[]byte(`{"b":1.50e1,"aa":-0}`)}, document: {[]byte(`{"aa":0,"b":15.0}`)}})
	Check(f, "raw JSON, nil", raw{}, JSONSnapshot, map[places]raw{inJSON: {[]byte("null")}, column: {[]byte{}}})
}
