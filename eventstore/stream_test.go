package eventstore_test

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

func TestStreamIDText(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 510)
	tests := []struct {
		name, text string
		want       eventstore.StreamID
		field      string // the field that the error must name; empty if the text is valid
	}{
		{"plain", "account-42", eventstore.NewStreamID("account", "42"), ""},
		{"dashes in the id", "account-4-2--", eventstore.NewStreamID("account", "4-2--"), ""},
		{"letters beyond ASCII", "Konto-Ä🜚", eventstore.NewStreamID("Konto", "Ä🜚"), ""},
		{"blanks are kept", " a - b ", eventstore.NewStreamID(" a ", " b "), ""},
		{"harmless escape", `a-\u0000`, eventstore.NewStreamID("a", `\u0000`), ""},
		{"512 bytes", "a-" + long, eventstore.NewStreamID("a", long), ""},
		{"513 bytes", "a-x" + long, eventstore.StreamID{}, "stream id"},
		{"512 letters of two bytes", "a-" + strings.Repeat("ä", 512), eventstore.StreamID{}, "stream id"},
		{"empty", "", eventstore.StreamID{}, "stream id"},
		{"no dash", "account", eventstore.StreamID{}, "stream id"},
		{"no category", "-42", eventstore.StreamID{}, "stream category"},
		{"no id", "account-", eventstore.StreamID{}, "stream id"},
		{"only a dash", "-", eventstore.StreamID{}, "stream category"},
		{"zero byte in the id", "a-b\x00c", eventstore.StreamID{}, "stream id"},
		{"zero byte in the category", "a\x00-b", eventstore.StreamID{}, "stream id"},
		{"invalid UTF-8", "a-\xff", eventstore.StreamID{}, "stream id"},
		{"surrogate half", "a-\xed\xa0\x80", eventstore.StreamID{}, "stream id"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got, err := eventstore.ParseStreamID(tt.text)
			if tt.field != "" {
				wantInvalid(t, err, tt.field)
				return
			}
			if err != nil || got != tt.want {
				t.Fatalf("ParseStreamID(%q) = %#v, %v; want %#v", tt.text, got, err, tt.want)
			}
			if got.String() != tt.text {
				t.Errorf("String() = %q, want %q", got.String(), tt.text)
			}
		})
	}
}

func TestStreamIDValidate(t *testing.T) {
	t.Parallel()
	wantInvalid(t, eventstore.NewStreamID("two-words", "1").Validate(), "stream category")
	wantInvalid(t, eventstore.StreamID{}.Validate(), "stream category")
	if err := eventstore.NewStreamID("a", "-").Validate(); err != nil {
		t.Errorf("ID that is a dash: got %v, want nil", err)
	}
	if !(eventstore.StreamID{}).IsZero() || eventstore.NewStreamID("a", "").IsZero() {
		t.Error("want IsZero to be true only for the zero value")
	}
	err := eventstore.NewStreamID("a", strings.Repeat("y", 5000)).Validate()
	if text := err.Error(); len(text) > 400 {
		t.Errorf("the error repeats the whole value: %d bytes", len(text))
	}
}

func TestStreamIDIsJSONKey(t *testing.T) {
	t.Parallel()
	in := map[eventstore.StreamID]int{eventstore.NewStreamID("a", "1-x"): 7}
	text, err := json.Marshal(in)
	if err != nil || string(text) != `{"a-1-x":7}` {
		t.Fatalf("Marshal = %s, %v", text, err)
	}
	var out map[eventstore.StreamID]int
	if err := json.Unmarshal(text, &out); err != nil || out[eventstore.NewStreamID("a", "1-x")] != 7 {
		t.Fatalf("Unmarshal = %v, %v", out, err)
	}
	if err := json.Unmarshal([]byte(`{"nodash":1}`), &out); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("Unmarshal of a bad key: %v, want ErrInvalid", err)
	}
}

func FuzzParseStreamID(f *testing.F) {
	for _, s := range []string{"account-42", "-", "a-", "", "a-b-c", "a-\x00", "a-\xff", "ä-\u00e4"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		id, err := eventstore.ParseStreamID(text)
		if err != nil {
			if !errors.Is(err, eventstore.ErrInvalid) {
				t.Fatalf("got %v, want ErrInvalid", err)
			}
			return
		}
		if id.String() != text || id.Validate() != nil || strings.Contains(id.Category, "-") {
			t.Fatalf("%q became %#v", text, id)
		}
	})
}

func TestExpectedVersion(t *testing.T) {
	t.Parallel()
	var zero eventstore.ExpectedVersion
	if zero != eventstore.NoStream || eventstore.Exactly(0) != eventstore.NoStream {
		t.Error("the zero value and Exactly(0) must be NoStream")
	}
	tests := []struct {
		expected eventstore.ExpectedVersion
		holds    [3]bool // at versions 0, 1 and 2
		exact    eventstore.Version
		isExact  bool
		text     string
	}{
		{eventstore.NoStream, [3]bool{true, false, false}, 0, true, "no stream"},
		{eventstore.Exactly(1), [3]bool{false, true, false}, 1, true, "version 1"},
		{eventstore.Exactly(2), [3]bool{false, false, true}, 2, true, "version 2"},
		{eventstore.StreamExists, [3]bool{false, true, true}, 0, false, "stream exists"},
		{eventstore.AnyVersion, [3]bool{true, true, true}, 0, false, "any version"},
	}
	for _, tt := range tests {
		for actual, want := range tt.holds {
			if got := tt.expected.Holds(eventstore.Version(actual)); got != want {
				t.Errorf("%s holds at %d: %v, want %v", tt.expected, actual, got, want)
			}
		}
		if v, ok := tt.expected.Exact(); v != tt.exact || ok != tt.isExact {
			t.Errorf("%s: Exact() = %d, %v; want %d, %v", tt.expected, v, ok, tt.exact, tt.isExact)
		}
		if tt.expected.String() != tt.text {
			t.Errorf("String() = %q, want %q", tt.expected, tt.text)
		}
	}
}

// wantInvalid checks that err is an InvalidError for field, with a reason and a remedy, and is not retryable.
func wantInvalid(t *testing.T, err error, field string) {
	t.Helper()
	var invalid *eventstore.InvalidError
	if !errors.As(err, &invalid) || !errors.Is(err, eventstore.ErrInvalid) {
		t.Fatalf("got %v, want an InvalidError for %q", err, field)
	}
	if invalid.Field != field {
		t.Errorf("the error names field %q, want %q (%v)", invalid.Field, field, err)
	}
	if invalid.Reason == "" || invalid.Remedy == "" {
		t.Errorf("the error lacks a reason or a remedy: %#v", invalid)
	}
	if eventstore.IsRetryable(err) {
		t.Errorf("bad input must not be retried: %v", err)
	}
}

// The expected hashes are the published FNV test vectors.
func TestPartitionOfVectors(t *testing.T) {
	t.Parallel()
	vectors := []struct {
		key  string
		hash uint64
	}{
		{"", 0xcbf29ce484222325},
		{"a", 0xaf63dc4c8601ec8c},
		{"b", 0xaf63df4c8601f1a5},
		{"f", 0xaf63db4c8601ead9},
		{"fo", 0x08985907b541d342},
		{"foo", 0xdcb27518fed9d577},
		{"foob", 0xdd120e790c2512af},
		{"fooba", 0xcac165afa2fef40a},
		{"foobar", 0x85944171f73967e8},
	}
	for _, v := range vectors {
		for _, n := range []int{1, 2, 3, 7, 16, 64, 1000, 1 << 20} {
			if got, want := protocol.PartitionOf(v.key, n), int(v.hash%uint64(n)); got != want {
				t.Errorf("PartitionOf(%q, %d) = %d, want %d", v.key, n, got, want)
			}
		}
	}
}

// This test computes FNV-1a independently from its definition, with arbitrary-precision integers.
func TestPartitionOfDefinition(t *testing.T) {
	t.Parallel()
	basis, _ := new(big.Int).SetString("14695981039346656037", 10)
	prime := big.NewInt(1099511628211)
	word := new(big.Int).Lsh(big.NewInt(1), 64)
	rapid.Check(t, func(t *rapid.T) {
		key := string(rapid.SliceOfN(rapid.Byte(), 0, 40).Draw(t, "key"))
		n := rapid.IntRange(1, math.MaxInt32).Draw(t, "partitions")
		h := new(big.Int).Set(basis)
		for _, b := range []byte(key) {
			h.Xor(h, big.NewInt(int64(b)))
			h.Mul(h, prime)
			h.Mod(h, word)
		}
		want := new(big.Int).Mod(h, big.NewInt(int64(n))).Int64()
		if got := protocol.PartitionOf(key, n); int64(got) != want {
			t.Fatalf("PartitionOf(%q, %d) = %d, want %d", key, n, got, want)
		}
	})
}

func TestStreamHashVectors(t *testing.T) {
	t.Parallel()
	// 32-bit FNV-1a: start with the offset basis, then XOR each byte and multiply by the prime.
	want := uint32(0x811c9dc5)
	for _, b := range []byte("a-b") {
		want = (want ^ uint32(b)) * 0x01000193
	}
	if got := protocol.StreamHash(eventstore.NewStreamID("a", "b")); got != want {
		t.Errorf("StreamHash = %#x, want %#x", got, want)
	}
}
