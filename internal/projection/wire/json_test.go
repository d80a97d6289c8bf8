package wire

import (
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

type Fee struct{ cents int64 }

func (f Fee) MarshalJSONTo(e *jsontext.Encoder) error { return jsonv2.MarshalEncode(e, f.cents) }

func (f *Fee) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(d, &f.cents)
}

type feeAndProduct struct {
	Fee
	Product string
}

func TestDocumentsFollowTheMethodsAndOptionsOfJSON(t *testing.T) {
	t.Parallel()
	type place struct{ City string }
	type whole struct {
		Fee  Fee
		Home place `json:",embed"`
	}
	if c := checkJSON(reflect.TypeFor[whole](), "Doc", false); c.unsupported != nil || c.lossy != nil {
		t.Errorf("got %v and %v, want no refusal", c.unsupported, c.lossy)
	}
	if got, want := Fields("doc", reflect.TypeFor[whole]()), []string{"doc: object", "doc.fee: custom", "doc.city: string"}; !slices.Equal(got, want) {
		t.Errorf("got the fields %q, want %q", got, want)
	}
	for want, value := range map[string]any{
		"from an embedded type": feeAndProduct{},
		"same name": struct {
			City string
			Home place `json:",embed"`
		}{},
		"is no struct": struct {
			Rest map[string]string `json:",embed"`
		}{},
	} {
		if c := checkJSON(reflect.TypeOf(value), "Doc", false); c.lossy == nil || !strings.Contains(c.lossy.Error(), want) {
			t.Errorf("%T: got %v, want an error with %q", value, c.lossy, want)
		}
	}
}

func TestZeroEscape(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]bool{`"\u0000"`: true, `"\\u0000"`: false, `"\\\u0000"`: true, `"\u0001"`: false, `"\\`: false, `\u000`: false} {
		if got := hasZeroEscape([]byte(in)); got != want {
			t.Errorf("hasZeroEscape(%s) = %v, want %v", in, got, want)
		}
	}
}
