package browse

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	govalues "github.com/govalues/decimal"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

const someID = "0192f0c1-7b1a-7c3e-8f00-000000000001"

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if raw, ok := got.(json.RawMessage); ok {
		got = string(raw)
	}
	if fmt.Sprint(got) != want {
		t.Errorf("\n got %v\nwant %s", got, want)
	}
}

var msgpackValues = []struct {
	value any
	want  string
}{
	{struct{ Z, A int64 }{math.MinInt64, 1<<53 + 1}, `{"Z":-9223372036854775808,"A":9007199254740993}`},
	{uint64(math.MaxUint64), `18446744073709551615`},
	{[]float64{0.1, math.NaN(), math.Inf(-1)}, `[0.1,"NaN","-Inf"]`},
	{float32(0.1), `0.1`},
	{[]time.Time{{}, time.Unix(1, 0), time.Unix(1, 5)}, `["0001-01-01T00:00:00Z","1970-01-01T00:00:01Z","1970-01-01T00:00:01.000000005Z"]`},
	{map[uuid.UUID]bool{uuid.MustParse(someID): true}, `{"` + someID + `":true}`},
	{map[int][]int{1: nil, 2: {}}, `{"1":null,"2":[]}`},
	{decimaltest.MustParse("-12.50"), `{"$decimal":"-12.50","$hex":"fffffffe0304e2"}`},
	{decimaltest.New(12, 2), `{"$decimal":"1200","$hex":"00000002020c"}`},
	{govalues.MustParse("1234567890123.50"), `"1234567890123.50"`},
	{big.NewRat(1, 3), `"1/3"`},
	{[]byte("readable"), `"readable"`},
	{[]byte{0, 255}, `{"$hex":"00ff"}`},
	{map[string]string{"\xff": "\xfe"}, `{"{\"$hex\":\"ff\"}":{"$hex":"fe"}}`},
	{"é<\"\\\n\x1b\u009b\u202e\U000e0041", `"é<\"\\\n\u001b\u009b\u202e\udb40\udc41"`},
}

func TestPayloadJSONPreservesValues(t *testing.T) {
	for _, c := range msgpackValues {
		data, err := eventstore.Msgpack.Marshal(c.value)
		livetest.Check(t, err)
		for _, contentType := range []string{"", "application/msgpack", eventstore.MsgpackJSONTags.ContentType() + "+daybook-v2"} {
			wantText(t, PayloadJSON(contentType, data), c.want)
		}
	}
	for _, c := range [][3]string{
		{"Application/JSON; charset=utf-8", "\ufeff{\"z\": 9007199254740993.10,\r\n\"a\": \"\u202e\\\"\"}", `{"z":9007199254740993.10,"a":"\u202e\""}`},
		{"application/octet-stream", `{"a": 1}`, `{"a":1}`},
		{"text/plain", "x", `"x"`},
		{"application/avro", "\x02\x00", `{"$hex":"0200"}`},
		{"application/json", "", `null`},
		{"application/msgpack", "\xd4\x05\x07", `{"$ext":5,"$hex":"07"}`},
		{"application/protobuf", "\x08\x96\x01\x12\x02hi\x12\x01x\x1a\x02\x08\x01", `{"$protobuf":{"1":150,"2":["hi","x"],"3":{"1":1}}}`},
	} {
		wantText(t, PayloadJSON(c[0], []byte(c[1])), c[2])
	}
}

func TestPayloadJSONHidesPersonalValues(t *testing.T) {
	type hired struct {
		ID     string   `privacy:"subject"`
		Name   string   `privacy:"personal"`
		Salary int      `privacy:"personal"`
		Phones []string `privacy:"personal"`
		Team   string
	}
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags} {
		data, err := personal.Marshal(codec, hired{"7", "secret", 5, []string{"secret"}, "red"})
		livetest.Check(t, err)
		for _, contentType := range []string{"", "application/octet-stream", codec.ContentType()} {
			wantText(t, PayloadJSON(contentType, data), `{"ID":"7","Name":"[encrypted]","Salary":"[encrypted]","Phones":"[encrypted]","Team":"red"}`)
			wantText(t, PayloadJSON(contentType, data[:len(data)-1]), `{"$error":"the encrypted payload is damaged"}`)
		}
	}
}

func TestPayloadJSONReportsCorruptInput(t *testing.T) {
	for _, c := range [][2]string{
		{"msgpack", "\xdd\xff\xff\xff\xff"}, {"msgpack", "\xdf\xff\xff\xff\xff"}, {"msgpack", "\xdb\xff\xff\xff\xff"}, {"msgpack", "\x01\x01"},
		{"msgpack", strings.Repeat("\x91", 100_000) + "\x01"}, {"msgpack", strings.Repeat("\x81", 60) + strings.Repeat("\xa1x", 61)},
		{"json", strings.Repeat("[", 9999) + strings.Repeat("]", 9999)}, {"json", "\"\xff\""}, {"json", "{"}, {"protobuf", "\x0a\x7f"},
	} {
		if got := PayloadJSON("application/"+c[0], []byte(c[1])); !json.Valid(got) || !Undecoded(got) || len(Indent(got)) > maxShown+100 {
			t.Errorf("%s %.20q: %.200s", c[0], c[1], got)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 10_000 {
		data, err := eventstore.Msgpack.Marshal(msgpackValues[i%len(msgpackValues)].value)
		livetest.Check(t, err)
		data[random.IntN(len(data))] = byte(random.Uint32())
		for _, format := range []string{"msgpack", "json", "protobuf", "other"} {
			if got := PayloadJSON(format, data); !json.Valid(got) || safetext.Printable(string(got)) != string(got) {
				t.Fatalf("%s %q: %q", format, data, got)
			}
		}
	}
}

func TestStateShowsUnexportedFields(t *testing.T) {
	type stamped struct {
		time.Time
		by string
	}
	type state struct {
		day   time.Weekday
		lines map[uuid.UUID]decimaltest.Decimal
		last  any
		age   int `privacy:"personal"`
		tags  []string
		self  *state
	}
	s := &state{time.Monday, map[uuid.UUID]decimaltest.Decimal{uuid.MustParse(someID): decimaltest.New(15, -1)}, stamped{by: "x"}, 41, nil, nil}
	s.self = s
	before := writeState(&s, false)
	wantText(t, string(before.json), `{"day":"Monday","lines":{"`+someID+`":"1.5"},"last":{"Time":"0001-01-01T00:00:00Z","by":"x"},`+
		`"age":"[encrypted]","tags":null,"self":"[cycle]"}`)
	clear(s.lines)
	s.day, s.age, s.tags = time.Friday, 42, []string{"new"}
	want := []Change{{"day", `"Monday"`, `"Friday"`}, {"tags[0]", "", `"new"`}, {`lines["` + someID + `"]`, `"1.5"`, ""}}
	if got := diff(before, writeState(&s, false)); !slices.Equal(got, want) {
		t.Errorf("changes: %q, want %q", got, want)
	}
}

func TestStateIsBounded(t *testing.T) {
	cyclic, large := map[string]any{}, map[int]int{}
	cyclic["a"], cyclic["b"] = cyclic, cyclic
	for i := range maxStateValues + 10 {
		large[i] = i
	}
	for i, state := range []any{cyclic, large, make([]int, 1_000_000), strings.Repeat("x", 2<<20)} {
		if w := writeState(&state, false); !w.partial || !json.Valid(w.json) || len(w.json) < 1000 || len(w.json) > 1<<20 {
			t.Errorf("state %d: partial %v, %d bytes", i, w.partial, len(w.json))
		}
	}
}

func TestStateDistinguishesUnsetFromEncrypted(t *testing.T) {
	type address struct{ Street string }
	var s struct {
		Email, Phone string   `privacy:"personal"`
		Home, Work   address  `privacy:"personal"`
		Nick         *string  `privacy:"personal"`
		Age          int      `privacy:"personal"`
		Tags         []string `privacy:"personal"`
	}
	s.Tags = []string{}
	before := writeState(&s, false)
	wantText(t, string(before.json), `{"Email":"[not set]","Phone":"[not set]","Home":"[not set]","Work":"[not set]","Nick":"[not set]","Age":"[not set]","Tags":"[not set]"}`)
	s.Email, s.Home.Street = "stored before it was tagged", personal.Erased
	wantText(t, diff(before, writeState(&s, true)), `[{Email "[not set]" "[encrypted]"} {Home "[not set]" "[encrypted]"} `+
		`{Age "[not set]" "[encrypted or not set]"} {Tags "[not set]" "[encrypted or not set]"}]`)
}

func TestInvalidNullableValuesAreNull(t *testing.T) {
	s := struct {
		A, B uuid.NullUUID
		C    decimaltest.NullDecimal
		D    string
	}{B: uuid.NullUUID{UUID: uuid.MustParse(someID), Valid: true}, D: "null"}
	wantText(t, string(writeState(&s, false).json), `{"A":null,"B":"`+someID+`","C":null,"D":"null"}`)
}
