package eventstore_test

import (
	"encoding/json"
	"errors"
	"math"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/daybook-go/daybook/eventstore"
)

// rawText marshals its text unchanged, even if it is invalid UTF-8.
type rawText struct{ Text string }

func (l rawText) MarshalText() ([]byte, error)  { return []byte(l.Text), nil }
func (l *rawText) UnmarshalText(b []byte) error { l.Text = string(b); return nil }

// ownJSON passes its text to encoding/json. Its field cached is meant to be lost, and binary is stored as base64.
type ownJSON struct {
	cached int
	binary string
	text   string
	raw    []byte
	keys   map[string]bool
	array  [4]byte
	ip     net.IP // reads back with 16 bytes
}

type ownJSONFields struct {
	Binary    []byte
	Text, Raw string
	Keys      map[string]bool
	Array     string
	IP        net.IP
}

func (o ownJSON) MarshalJSON() ([]byte, error) {
	return json.Marshal(ownJSONFields{[]byte(o.binary), o.text, string(o.raw), o.keys, string(o.array[:]), o.ip})
}

func (o *ownJSON) UnmarshalJSON(data []byte) error {
	var f ownJSONFields
	err := json.Unmarshal(data, &f)
	*o = ownJSON{binary: string(f.Binary), text: f.Text, raw: []byte(f.Raw), keys: f.Keys, ip: f.IP}
	copy(o.array[:], f.Array)
	return err
}

// currencyCode refuses to read a text of another length.
type currencyCode [3]byte

func (c currencyCode) MarshalJSON() ([]byte, error) { return json.Marshal(string(c[:])) }

func (c *currencyCode) UnmarshalJSON(data []byte) error {
	var text string
	if json.Unmarshal(data, &text) != nil || len(text) != len(c) {
		return errors.New("want three bytes")
	}
	copy(c[:], text)
	return nil
}

// twoForms is stored as base64, except in a map key, for which encoding/json calls MarshalText.
type twoForms struct{ text string }

func (f twoForms) MarshalText() ([]byte, error) { return []byte(f.text), nil }
func (f twoForms) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(f.text)) }

func (f *twoForms) UnmarshalText(text []byte) error {
	f.text = string(text)
	return nil
}

func (f *twoForms) UnmarshalJSON(data []byte) error {
	var text []byte
	err := json.Unmarshal(data, &text)
	f.text = string(text)
	return err
}

func TestJSONRefusesTextThatMarshalJSONAlters(t *testing.T) {
	type event struct{ Own []ownJSON }
	for name, value := range map[string]any{
		"string":             event{[]ownJSON{{cached: 1, text: "caf\xe9"}}},
		"bytes":              event{[]ownJSON{{cached: 1, raw: []byte("caf\xe9")}}},
		"map key":            event{[]ownJSON{{cached: 1, keys: map[string]bool{"caf\xe9": true}}}},
		"padded array":       event{[]ownJSON{{array: [4]byte{0xe9}}}},
		"full array":         event{[]ownJSON{{array: [4]byte{'c', 'a', 'f', 0xe9}}}},
		"checked length":     struct{ Code currencyCode }{currencyCode{'E', 'U', 0xe9}},
		"key with two forms": struct{ By map[twoForms]int }{map[twoForms]int{{"caf\xe9"}: 1}},
	} {
		data, err := eventstore.JSON.Marshal(value)
		if err == nil {
			t.Errorf("%s: encoded as %s, want an error", name, data)
			continue
		}
		wantText(t, err.Error(), "marshals itself", "UTF-8", "Msgpack")
	}
	valid := ownJSON{cached: 1, binary: "\xff", text: "caf\ufffd", ip: net.IP{0xef, 0, 0, 0xef}}
	if got := roundTrip(t, eventstore.JSON, event{[]ownJSON{valid}}).Own[0]; got.binary != valid.binary || got.text != valid.text {
		t.Errorf("got %+v, want the texts of %+v", got, valid)
	}
}

// U+FFFD begins with 0xef, and the end of an array can cut it off.
func TestJSONAltersNoByteOfAnArray(t *testing.T) {
	type event struct{ Own ownJSON }
	for position := range 4 {
		for b := range 256 {
			own := ownJSON{array: [4]byte{'a', 'b', 'c', 'd'}}
			own.array[position] = byte(b)
			if _, err := eventstore.JSON.Marshal(event{own}); err != nil && b >= utf8.RuneSelf {
				continue
			}
			if got := roundTrip(t, eventstore.JSON, event{own}).Own.array; got != own.array {
				t.Errorf("%q became %q", own.array, got)
			}
		}
	}
}

// Valid strings round-trip exactly. A string that JSON would alter is rejected with an error that names the field.
func TestJSONEncodesOnlyValidStrings(t *testing.T) {
	type line struct{ Note string }
	type event struct {
		Text  string
		Lines []line
		By    map[string]string
		Maybe *note
		Own   rawText
	}
	good := event{Text: "a"}
	for _, text := range []string{"a\x00b", `\u0000`, "\ufffd", `\ufffd`, `\\ufffd`, `\ud800`, "<&>\u2028", "\U0001F600"} {
		n := note(text)
		want := event{text, []line{{text}}, map[string]string{text: text}, &n, rawText{text}}
		if got := roundTrip(t, eventstore.JSON, want); !reflect.DeepEqual(got, want) {
			t.Errorf("%q became %q", text, got.Text)
		}
	}
	for _, bad := range []string{"\xff\xfe", "a\xc3", "\xed\xa0\x80"} {
		n := note(bad)
		for field, change := range map[string]func(*event){
			"field Text":          func(e *event) { e.Text = bad },
			"field Lines[1].Note": func(e *event) { e.Lines = []line{{"a"}, {bad}} },
			"field By[value]":     func(e *event) { e.By = map[string]string{"a": bad} },
			"field By[key]":       func(e *event) { e.By = map[string]string{bad: "a"} },
			"field Maybe":         func(e *event) { e.Maybe = &n },
			"marshals itself":     func(e *event) { e.Own.Text = bad },
		} {
			e := good
			change(&e)
			data, err := eventstore.JSON.Marshal(e)
			if err == nil {
				t.Errorf("%s: %q was encoded as %s, want an error", field, bad, data)
				continue
			}
			wantText(t, err.Error(), field, "UTF-8", "Msgpack")
		}
	}
}

func TestJSONDecodesOnlyValidStrings(t *testing.T) {
	type event struct{ N string }
	for _, test := range []struct{ stored, want, wantErr string }{
		{`{"N":"\ud83d\ude00"}`, "\U0001F600", ""},
		{`{"N":"\uD83D\uDE00\ud83d\ude00"}`, "\U0001F600\U0001F600", ""},
		{`{"N":"\\ud800"}`, `\ud800`, ""},
		{`{"N":"\\\\ud800"}`, `\\ud800`, ""},
		{`{"N":"\u0000"}`, "\x00", ""},
		{`{"N":"\ufffd"}`, "\ufffd", ""},
		{`{"N":"\ud800"}`, "", "surrogate"},
		{`{"N":"\\\ud800"}`, "", "surrogate"},
		{`{"N":"\udc00"}`, "", "surrogate"},
		{`{"N":"\ud800\ud800\udc00"}`, "", "surrogate"},
		{`{"N":"\ud800x"}`, "", "surrogate"},
		{`{"N":"\ud83d\ude00\ude00"}`, "", "surrogate"},
		{"{\"N\":\"\xff\"}", "", "UTF-8"},
	} {
		var e event
		err := eventstore.JSON.Unmarshal([]byte(test.stored), &e)
		switch {
		case test.wantErr == "" && (err != nil || e.N != test.want):
			t.Errorf("%s: got %q, %v, want %q", test.stored, e.N, err, test.want)
		case test.wantErr != "" && err == nil:
			t.Errorf("%s was decoded as %q, want an error", test.stored, e.N)
		case test.wantErr != "":
			wantText(t, err.Error(), test.wantErr)
		}
	}
}

func TestJSONNumbers(t *testing.T) {
	type inner struct{ N int8 }
	type event struct {
		ID    int64
		U     uint8
		F     float64
		Inner []inner
	}
	for _, test := range []struct{ stored, wantErr string }{
		{`{"ID":9223372036854775808}`, "field ID: a stored number does not fit int64"},
		{`{"ID":1.5}`, "field ID"},
		{`{"ID":"5"}`, "field ID: a stored string does not fit int64"},
		{`{"U":256}`, "field U: a stored number does not fit uint8"},
		{`{"U":-1}`, "field U"},
		{`{"Inner":[{"N":1},{"N":300}]}`, "N: a stored number does not fit int8"},
		{`{"F":1e999}`, "field F"},
	} {
		var e event
		err := eventstore.JSON.Unmarshal([]byte(test.stored), &e)
		if err == nil {
			t.Errorf("%s was decoded as %+v, want an error", test.stored, e)
			continue
		}
		wantText(t, err.Error(), test.wantErr)
		if strings.Contains(err.Error(), "300") || strings.Contains(err.Error(), "9223372036854775808") {
			t.Errorf("the error quotes the payload: %v", err)
		}
	}
	var e event
	if err := eventstore.JSON.Unmarshal([]byte(`{"F":10,"ID":null}`), &e); err != nil || e.F != 10 {
		t.Errorf("got %+v, %v, want F = 10", e, err)
	}
	for _, f := range []float64{math.NaN(), math.Inf(1)} {
		_, err := eventstore.JSON.Marshal(event{F: f})
		if err == nil {
			t.Fatalf("%v was encoded, want an error", f)
		}
		wantText(t, err.Error(), "field F", "finite")
	}
	if got := roundTrip(t, eventstore.JSON, event{F: math.Copysign(0, -1)}); !math.Signbit(got.F) {
		t.Error("-0 became 0")
	}
}

// JSON drops the seconds of a zone offset, which would shift the time. Historical local mean times have such offsets.
func TestJSONRejectsInexactTimes(t *testing.T) {
	type event struct{ Seen []time.Time }
	old := time.Date(1890, 1, 1, 0, 0, 0, 0, time.FixedZone("LMT", 8*3600+5*60+43))
	_, err := eventstore.JSON.Marshal(event{[]time.Time{{}, old}})
	if err == nil {
		t.Fatal("got nil, want an error for a zone offset with seconds")
	}
	wantText(t, err.Error(), "field Seen[1]", "UTC()")
	for _, codec := range codecs {
		if got := roundTrip(t, codec, event{[]time.Time{old.UTC()}}); !got.Seen[0].Equal(old) {
			t.Errorf("%s shifted the time to %s", codec.ContentType(), got.Seen[0])
		}
	}
	if got := roundTrip(t, eventstore.Msgpack, event{[]time.Time{old}}); !got.Seen[0].Equal(old) {
		t.Errorf("msgpack shifted the time to %s", got.Seen[0])
	}
	if _, err := eventstore.JSON.Marshal(event{[]time.Time{time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)}}); err == nil {
		t.Error("the year 10000 was encoded, want an error")
	}
}

// These bytes are the stored format. If this test fails, the format has changed.
func TestJSONGoldenBytes(t *testing.T) {
	type golden struct {
		Owner string `json:"owner"`
		Cents int64
		By    map[string]int64
		At    time.Time
		Raw   []byte
		None  []int64
		Empty []int64
		Maybe *int64
		Rate  float64
	}
	v := golden{
		Owner: "a<b>\x00\"", Cents: 1546130668394913822, By: map[string]int64{"b": 2, "a": 1},
		At: time.Date(2021, 6, 3, 0, 0, 0, 1000, time.UTC), Raw: []byte{1, 2}, Empty: []int64{}, Rate: 0.5,
	}
	const want = `{"owner":"a<b>\u0000\"","Cents":1546130668394913822,"By":{"a":1,"b":2},"At":"2021-06-03T00:00:00.000001Z","Raw":"AQI=","None":null,"Empty":[],"Maybe":null,"Rate":0.5}`
	data, err := eventstore.JSON.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	if string(data) != want {
		t.Errorf("\n got %s\nwant %s", data, want)
	}
	var back golden
	if err := eventstore.JSON.Unmarshal([]byte(want), &back); err != nil {
		t.Fatal(err)
	}
	compare(t, back, v)
}

func TestJSONRejectsMaliciousInput(t *testing.T) {
	type node struct{ N []node }
	for _, data := range []string{
		strings.Repeat(`{"N":[`, 1_000_000), strings.Repeat(`[`, 1_000_000), `{"N":`, ``, ` `, `{}x`, `{"N":"`, `{"N":"\u12`, `\`, `{"N":"\`,
	} {
		var n node
		if err := eventstore.JSON.Unmarshal([]byte(data), &n); err == nil {
			t.Errorf("%.20q was decoded, want an error", data)
		}
	}
}
