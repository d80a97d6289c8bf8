package roundtrip_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

type leaf struct{ At time.Time }

type tree struct {
	Children []*tree
	Leaf     map[string]leaf
}

// marked has an unexported field, which codecs ignore.
type marked struct {
	A int `msgpack:"a"`
	b int
}

func TestFingerprintChangesWithShape(t *testing.T) {
	t.Parallel()
	fingerprintOf := func(v any) string {
		return roundtrip.Fingerprint(reflect.TypeOf(v), "application/msgpack", 0)
	}
	base := fingerprintOf(struct{ A int }{})
	if base != fingerprintOf(struct{ A int }{}) || len(base) != 32 {
		t.Errorf("fingerprint %q is not stable", base)
	}
	different := map[string]string{
		"base": base,
		"name": fingerprintOf(struct{ B int }{}),
		"type": fingerprintOf(struct{ A int64 }{}),
		"tag": fingerprintOf(struct {
			A int `msgpack:"b"`
		}{}),
		"more":         fingerprintOf(struct{ A, B int }{}),
		"order":        fingerprintOf(struct{ B, A int }{}),
		"pointer":      fingerprintOf(struct{ A *int }{}),
		"slice":        fingerprintOf(struct{ A []int }{}),
		"array":        fingerprintOf(struct{ A [2]int }{}),
		"map key":      fingerprintOf(struct{ A map[int]int }{}),
		"map value":    fingerprintOf(struct{ A map[int]string }{}),
		"time":         fingerprintOf(struct{ A time.Time }{}),
		"recursive":    fingerprintOf(tree{}),
		"nested":       fingerprintOf(leaf{}),
		"inside":       fingerprintOf(struct{ L struct{ A int } }{}),
		"inside other": fingerprintOf(struct{ L struct{ A uint } }{}),
		"codec":        roundtrip.Fingerprint(reflect.TypeOf(struct{ A int }{}), "application/json", 0),
		"revision":     roundtrip.Fingerprint(reflect.TypeOf(struct{ A int }{}), "application/msgpack", 1),
	}
	seen := map[string]string{}
	for name, fingerprint := range different {
		if other, taken := seen[fingerprint]; taken {
			t.Errorf("%s and %s have the same fingerprint", name, other)
		}
		seen[fingerprint] = name
	}
	if with, without := fingerprintOf(marked{b: 1}), fingerprintOf(func() any {
		type marked struct {
			A int `msgpack:"a"`
		}
		return marked{}
	}()); with != without {
		t.Error("an unexported field changed the fingerprint")
	}
}

// The fingerprint covers named types inside maps, slices and pointers.
func TestFingerprintCoversNestedTypes(t *testing.T) {
	t.Parallel()
	fingerprintOf := func(v any) string { return roundtrip.Fingerprint(reflect.TypeOf(v), "", 0) }
	before := func() string {
		type item struct{ N int }
		type state struct{ Items map[string][]*item }
		return fingerprintOf(state{})
	}()
	after := func() string {
		type item struct{ N, Price int }
		type state struct{ Items map[string][]*item }
		return fingerprintOf(state{})
	}()
	if before == after {
		t.Error("adding a field to a nested type did not change the fingerprint")
	}
}
