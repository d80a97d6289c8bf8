package input_test

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/internal/base/input"
)

func TestDecode(t *testing.T) {
	for data, want := range map[string]string{
		"":                         "",
		"é":                        "é",
		"\ufeffé":                  "é",
		"\ufeffa\ufffd":            "a\ufffd",
		"\xff\xfe\xe9\x00":         "é",
		"\xfe\xff\xd8\x3d\xde\x00": "😀",
	} {
		if got, err := input.Decode([]byte(data)); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v, want %q", data, got, err, want)
		}
	}
	for name, data := range map[string]string{
		"Latin-1":               "caf\xe9",
		"Latin-1 after a mark":  "\ufeffcaf\xe9",
		"UTF-16 without a mark": "a\x00b\x00",
		"UTF-16 that is cut":    "\xff\xfea\x00b",
		"half a surrogate pair": "\xff\xfe\x3d\xd8a\x00",
		"UTF-32":                "\xff\xfe\x00\x00a\x00\x00\x00",
	} {
		if got, err := input.Decode([]byte(data)); !errors.Is(err, input.ErrNotText) {
			t.Errorf("%s: got %q, %v, want ErrNotText", name, got, err)
		}
	}
}
