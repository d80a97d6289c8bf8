package commandhttp

import (
	"errors"
	"testing"

	"github.com/google/uuid"
)

// A value of the wrong type gets a problem that names the expected type in JSON terms.
func TestDecodeJSONDescribesTypeErrors(t *testing.T) {
	t.Parallel()
	type body struct {
		Int    int
		Small  int8
		Uint   uint16
		Float  float64
		Text   string
		Yes    bool
		List   []int
		Bytes  []byte
		Object map[string]int
		ID     uuid.UUID
		Inner  struct{ N int }
	}
	for text, want := range map[string]string{
		`{"Int":"a"}`:        "Int: a string is not valid here: write an integer of at most 64 bits",
		`{"Int":1.5}`:        "Int: the number 1.5 does not fit: write an integer of at most 64 bits",
		`{"Small":300}`:      "Small: the number 300 does not fit: write an integer of at most 8 bits",
		`{"Uint":-1}`:        "Uint: the number -1 does not fit: write an integer of at most 16 bits, 0 or more",
		`{"Float":[]}`:       "Float: an array is not valid here: write a number",
		`{"Text":{}}`:        "Text: an object is not valid here: write a string",
		`{"Yes":1}`:          "Yes: a number is not valid here: write a boolean",
		`{"List":true}`:      "List: a boolean is not valid here: write an array",
		`{"Bytes":1}`:        "Bytes: a number is not valid here: write a string in base64",
		`{"Object":[]}`:      "Object: an array is not valid here: write an object",
		`{"ID":1}`:           "ID: a number is not valid here: write a string",
		`{"Inner":{"N":""}}`: "Inner.N: a string is not valid here: write an integer of at most 64 bits",
		`{"Int":1,"int":2}`:  "int: the member appears more than once: send it once",
		`{"Inner":{"M":1}}`:  "M: there is no such member: remove it, or check its spelling",
		`{"Text":"\ud83d"}`:  "Text: the text has a NUL character or is not valid Unicode: remove the character, or encode binary data as base64",
		`{"ID":"1"}`:         "ID: invalid UUID length: 1: use the format that the API documents",
		`[]`:                 ": an array is not valid here: write an object",
	} {
		_, err := DecodeJSON[body]([]byte(text))
		var p *Problem
		if !errors.As(err, &p) || p.Field+": "+p.Detail+": "+p.Remedy != want {
			t.Errorf("%s: got %+v, want %q", text, err, want)
		}
	}
}
