package wire

import (
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"
)

// textUUID has the methods of Go 1.27's uuid.UUID.
type textUUID [16]byte

func (u textUUID) MarshalText() ([]byte, error)  { return uuid.UUID(u).MarshalText() }
func (u *textUUID) UnmarshalText(b []byte) error { return (*uuid.UUID)(u).UnmarshalText(b) }

func TestOptionUUID(t *testing.T) {
	t.Parallel()
	id := textUUID(uuid.New())
	for option, want := range map[string]string{"": "text", "uuid": "uuid"} {
		w, err := ForKey(reflect.TypeOf(id), option, "ID")
		if err != nil || w.SQL != want || !w.Key {
			t.Fatalf("option %q: got a column of %s (error %v), want a key of %s", option, w.SQL, err, want)
		}
		if got := w.encodeSamples(reflect.ValueOf(id)); len(got) != 1 || got[0] != uuid.UUID(id).String() {
			t.Errorf("option %q: %s is stored and read as %q", option, uuid.UUID(id), got)
		}
	}
	for _, value := range []any{"", []byte{}, [15]byte{}, uuid.NullUUID{}} {
		if _, err := For(reflect.TypeOf(value), "uuid", "ID"); err == nil || !strings.Contains(err.Error(), "ID: the option uuid needs") {
			t.Errorf("%T: got %v, want a refusal", value, err)
		}
	}
}
