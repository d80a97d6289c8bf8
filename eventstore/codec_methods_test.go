package eventstore_test

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// StreamedFee, AppendedCode and appendedBytes have only the newest methods of their encodings.
type (
	StreamedFee   struct{ cents int64 }
	AppendedCode  struct{ text string }
	appendedBytes struct{ data string }
)

func (f StreamedFee) MarshalJSONTo(e *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(e, f.cents)
}

func (f *StreamedFee) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &f.cents)
}

func (c AppendedCode) AppendText(b []byte) ([]byte, error)    { return append(b, c.text...), nil }
func (c *AppendedCode) UnmarshalText(b []byte) error          { c.text = string(b); return nil }
func (a appendedBytes) AppendBinary(b []byte) ([]byte, error) { return append(b, a.data...), nil }
func (a *appendedBytes) UnmarshalBinary(b []byte) error       { a.data = string(b); return nil }

type (
	promotedFee struct {
		StreamedFee
		Product string
	}
	promotedCode struct {
		AppendedCode
		Product string
	}
	// shadowedText declares MarshalText, but encoding/json prefers the AppendText of the address.
	shadowedText struct{ netip.Addr }
	// shadowedReader writes all of itself, but encoding/json reads it with the method of the fee.
	shadowedReader struct {
		StreamedFee
		Product string
	}
	appendsOnly int
)

func (shadowedText) MarshalText() ([]byte, error) { return []byte("host"), nil }
func (r shadowedReader) MarshalJSONTo(e *jsontext.Encoder) error {
	return jsonv2.MarshalEncode(e, r.Product)
}
func (r *shadowedReader) UnmarshalJSON(b []byte) error  { return json.Unmarshal(b, &r.Product) }
func (appendsOnly) AppendText(b []byte) ([]byte, error) { return append(b, "one"...), nil }

func TestTypesWithOnlyTheNewMethodsAreStored(t *testing.T) {
	type inJSON struct {
		Fee    StreamedFee
		ByCode map[AppendedCode]AppendedCode
		Number json.Number
	}
	a := inJSON{StreamedFee{30}, map[AppendedCode]AppendedCode{{"a"}: {"<b>"}}, "1.50"}
	if data, err := eventstore.JSON.Marshal(a); err != nil || string(data) != `{"Fee":30,"ByCode":{"a":"<b>"},"Number":1.50}` {
		t.Errorf("got %s, %v", data, err)
	}
	if got := roundTrip(t, eventstore.JSON, a); !reflect.DeepEqual(got, a) {
		t.Errorf("got %+v, want %+v", got, a)
	}
	type inMsgpack struct {
		Code  AppendedCode
		Bytes appendedBytes
		Level appendsOnly // a number, as it is without the method
	}
	b := inMsgpack{AppendedCode{"a"}, appendedBytes{"\xff"}, 7}
	if got := roundTrip(t, eventstore.Msgpack, b); got != b {
		t.Errorf("got %+v, want %+v", got, b)
	}
}

func TestJSONRefusesMethodsAndOptionsThatLoseData(t *testing.T) {
	type place struct{ City string }
	for _, test := range []struct {
		value any
		want  string
	}{
		{promotedFee{}, "MarshalJSONTo comes from an embedded type"},
		{promotedCode{}, "AppendText comes from an embedded type"},
		{shadowedText{}, "lose to those of an embedded type"},
		{shadowedReader{}, "lose to those of an embedded type"},
		{appendsOnly(1), "has AppendText but no UnmarshalText"},
		{AppendedCode{"\xff"}, "not valid UTF-8"},
		{struct {
			Home *place `json:",embed"`
		}{}, "embeds a pointer"},
		{struct {
			Fee StreamedFee `json:",embed"`
		}{}, `remove the json option "embed"`},
		{struct {
			Rest map[string]string `json:",embed"`
		}{}, "is no struct"},
		{struct {
			Rest jsontext.Value `json:",embed"`
		}{}, "is no struct"},
		{struct {
			City string
			Home place `json:",embed"`
		}{}, `is stored as "City"`},
		{struct {
			Key []byte `json:",format:hex"`
		}{}, `"format"`},
	} {
		data, err := eventstore.JSON.Marshal(test.value)
		if err == nil {
			t.Errorf("%T was encoded as %s, want an error", test.value, data)
			continue
		}
		wantText(t, err.Error(), test.want)
	}
}

func TestPersonalFieldsUnderEmbedAreMarked(t *testing.T) {
	type contact struct {
		ID    string `json:"contact"`
		Email string `privacy:"personal,subject=ID"`
	}
	type address struct{ Street string }
	type registered struct {
		ID      string  `privacy:"subject"`
		Contact contact `json:",embed"`
		Address address `json:",embed" privacy:"personal"`
	}
	events := eventstore.NewCatalog(eventstore.TypeOf[registered]("registered", eventstore.EncodedAs(eventstore.JSON)))
	event := registered{"ann", contact{"bob", "secret@example.com"}, address{"secret street"}}
	e, err := events.Encode(event)
	if err != nil {
		t.Fatal(err)
	}
	if redacted := personal.Redacted(e.Data); bytes.Contains(redacted, []byte("secret")) {
		t.Errorf("%s has a personal value", redacted)
	}
	if got := slices.Sorted(slices.Values(personal.Subjects(e.Data))); !slices.Equal(got, []string{"ann", "bob"}) {
		t.Errorf("got the subjects %q, want ann and bob", got)
	}
	// An erasure finds the values that were stored in clear text.
	plain, _ := json.Marshal(event)
	found, _ := personal.FindCleartext(plain, upcast.Of(events)["registered"].Chain.TaggedFields())
	var got []string
	for _, c := range found {
		got = append(got, c.Subject()+" "+c.Path)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"ann Street", "bob Email"}) {
		t.Errorf("found %q in clear text", got)
	}
}

func TestOptionsThatHideAStoredFieldAreIncompatible(t *testing.T) {
	type place struct{ City string }
	type before struct{ Home place }
	type embedded struct {
		Home place `json:",embed"`
	}
	type strict struct {
		Home place `json:"home,case:strict"`
	}
	inJSON := eventstore.EncodedAs(eventstore.JSON)
	stored := throughJSON(t, shapesOf[before](inJSON).Entries())
	for _, now := range []shape.Set{shapesOf[embedded](inJSON), shapesOf[strict](inJSON)} {
		wantText(t, fmt.Sprint(now.Compare(stored...)), `stored field "V.Home" would be lost`)
	}
}

func TestRawMessageKeepsItsShape(t *testing.T) {
	now := shapesOf[json.RawMessage](eventstore.EncodedAs(eventstore.JSON))
	if field := now.Entries()[0].Shape.Fields["V"]; field.Kind != "custom json.RawMessage" || field.OwnDecoder {
		t.Errorf("got %+v, want a type of the library under its first name", field.Node)
	}
	for _, name := range []string{"json.RawMessage", "jsontext.Value"} {
		var stored shape.Entry
		err := json.Unmarshal([]byte(`{"name":"e","version":1,"content_type":"application/json","shape":{"V":"custom `+name+`"}}`), &stored)
		if problems := now.Compare(stored); err != nil || len(problems) > 0 {
			t.Errorf("%s: got %v, %v, want no problem", name, problems, err)
		}
	}
}
