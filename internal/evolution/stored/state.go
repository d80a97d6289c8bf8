package stored

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Unknown holds the encoded fields of a stored state that its Go type lacks, by path. They are written back, so that an
// old process does not erase a field that a new one added.
type Unknown map[string][]byte

// DecodeState is like [Decode], for saga state that will be written back. It returns the unknown fields, so that
// [EncodeState] can preserve them.
//
// It returns a [*MisreadError] if a non-zero unknown field cannot be preserved. That is the case inside a slice or map,
// whose elements may move before the state is written. It is also the case in a state with personal fields. If the
// error's evidence is [Weak], the other results are valid too.
func DecodeState(chain *upcast.Chain, contentType string, data []byte) (any, Unknown, error) {
	base, version := ParseContentType(contentType)
	if want := chain.Codec().ContentType(); base != want {
		return nil, nil, fmt.Errorf("it is stored as %q, not %q", contentType, want)
	}
	if personal.IsEnvelope(data) && !personal.Has(chain.GoType()) && version == chain.Version() {
		return nil, nil, fmt.Errorf("it has personal fields, which %s would store unencrypted: run code with the privacy tags, or add an upcaster", chain.GoType())
	}
	state, dropped, err := Decode(chain, chain.Codec(), version, data)
	if len(dropped) == 0 || EvidenceOf(err) > Weak {
		return state, nil, err
	}
	evidence := Weak
	if personal.IsEnvelope(data) || personal.Has(chain.GoType()) {
		data, evidence = nil, Strong // an unknown field may be personal, so none is copied
	}
	unknown := Unknown{}
	for _, field := range dropped {
		if value := fieldAt(chain.GoType(), data, field.Path); value != nil {
			unknown[field.Path] = value
		} else if !field.Zero {
			err = &MisreadError{Field: field, Version: version, Evidence: evidence}
		}
	}
	return state, unknown, err
}

// EncodeState reverses [DecodeState].
func EncodeState(chain *upcast.Chain, state any, unknown Unknown) ([]byte, error) {
	data, err := personal.Marshal(chain.Codec(), state)
	if err != nil {
		return nil, err
	}
	for path, value := range unknown {
		data = withField(data, path, value)
	}
	return data, nil
}

// fieldAt returns the encoded value at a dotted path in data, which encodes a t. It returns nil if the value is
// missing, or if the path leads through anything but structs.
func fieldAt(t reflect.Type, data []byte, path string) []byte {
	for name := range strings.SplitSeq(path, ".") {
		if t != nil && t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if t == nil || t.Kind() != reflect.Struct {
			return nil
		}
		owner, fields := eventstore.Msgpack.(upcast.FieldCodec).Fields(t)
		t, data = nil, membersOf(eventstore.Msgpack, data)[name]
		if field, known := fields[name]; known {
			t = owner.FieldByIndex(field.Index).Type
		}
	}
	return data
}

// withField returns data with the field at path set to value. It changes nothing if the enclosing struct is nil or
// omitted in data.
func withField(data []byte, path string, value []byte) []byte {
	members := membersOf(eventstore.Msgpack, data)
	name, rest, nested := strings.Cut(path, ".")
	if members == nil || nested && members[name] == nil {
		return data
	}
	if nested {
		value = withField(members[name], rest, value)
	}
	members[name] = value
	var out bytes.Buffer // writing to it cannot fail
	e := msgpack.NewEncoder(&out)
	_ = e.EncodeMapLen(len(members))
	for _, name := range slices.Sorted(maps.Keys(members)) {
		_ = e.EncodeString(name)
		out.Write(members[name])
	}
	return out.Bytes()
}
