package codec

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// marshalerInfo describes the marshal methods of a type.
type marshalerInfo struct {
	kind marshalerKind
	// hasText and hasBinary report whether the type implements those method pairs, whichever one it is encoded with.
	// The MessagePack code of a stored value shows which pair wrote it.
	hasText, hasBinary bool
	// pointerReceiver reports whether the marshal method has a pointer receiver.
	pointerReceiver bool
}

// marshalerKind identifies the method pair that encodes a type.
type marshalerKind uint8

const (
	marshalerNone marshalerKind = iota
	marshalerStream
	marshalerMsgpack
	marshalerBinary
	marshalerText
	marshalerJSON
)

var marshalMethod = [...]roundtrip.Methods{
	marshalerStream: roundtrip.EncodeMsgpack, marshalerMsgpack: roundtrip.MarshalMsgpack, marshalerBinary: roundtrip.MarshalBinary,
	marshalerText: roundtrip.MarshalText, marshalerJSON: roundtrip.MarshalJSON,
}

func (k marshalerKind) canBeMapKey() bool {
	return k == marshalerBinary || k == marshalerText || k == marshalerJSON
}

var (
	textMarshaler   = reflect.TypeFor[encoding.TextMarshaler]()
	textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()
)

// methodPair is a marshal method and its matching unmarshal method.
type methodPair struct {
	kind      marshalerKind
	write     reflect.Type
	read      reflect.Type
	writeName string
	readName  string
}

var (
	textPair     = methodPair{marshalerText, textMarshaler, textUnmarshaler, "MarshalText", "UnmarshalText"}
	binaryPair   = methodPair{marshalerBinary, reflect.TypeFor[encoding.BinaryMarshaler](), reflect.TypeFor[encoding.BinaryUnmarshaler](), "MarshalBinary", "UnmarshalBinary"}
	msgpackPairs = []methodPair{
		{marshalerStream, reflect.TypeFor[msgpack.CustomEncoder](), reflect.TypeFor[msgpack.CustomDecoder](), "EncodeMsgpack", "DecodeMsgpack"},
		{marshalerMsgpack, reflect.TypeFor[msgpack.Marshaler](), reflect.TypeFor[msgpack.Unmarshaler](), "MarshalMsgpack", "UnmarshalMsgpack"},
		binaryPair,
		textPair,
	}
	jsonPairs = []methodPair{
		{marshalerJSON, reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](), "MarshalJSON", "UnmarshalJSON"},
		textPair,
	}
)

// implements reports whether a variable of type t has the methods of iface.
func implements(t, iface reflect.Type) bool {
	return t.Implements(iface) || t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface && reflect.PointerTo(t).Implements(iface)
}

// planMarshaler fills in p if its type has marshal methods, and reports whether it does. It ignores pointer types,
// because the plan of their element type finds the same methods.
func (b *planBuilder) planMarshaler(p *plan, path string) bool {
	t := p.typ
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface {
		return false
	}
	pairs := msgpackPairs
	if b.dialect == dialectJSON {
		pairs = jsonPairs
	}
	for _, pair := range pairs {
		writes, reads := implements(t, pair.write), implements(t, pair.read)
		if !writes && !reads {
			continue
		}
		if writes != reads {
			have, miss := pair.writeName, pair.readName
			if reads {
				have, miss = miss, have
			}
			b.refuse(path, fmt.Sprintf("has type %s, which has %s but no %s", t, have, miss), "add "+miss+", or use another type")
			p.shape = shapeMarshaler
			return true
		}
		if roundtrip.Promoted(t, marshalMethod[pair.kind]) {
			return b.planPromoted(p, pair, path)
		}
		p.shape = shapeMarshaler
		p.marshaler = marshalerInfo{
			kind:            pair.kind,
			hasText:         implements(t, textPair.write) && implements(t, textPair.read),
			hasBinary:       implements(t, binaryPair.write) && implements(t, binaryPair.read),
			pointerReceiver: !t.Implements(pair.write),
		}
		return true
	}
	return false
}

// planPromoted plans a struct whose marshal method is promoted from an embedded field. The struct is stored as that
// field. It must have no other fields, because the method would not store them.
func (b *planBuilder) planPromoted(p *plan, pair methodPair, path string) bool {
	p.shape = shapeWrapper
	if p.typ.NumField() != 1 || p.typ.Field(0).Type.Kind() == reflect.Pointer || !p.typ.Field(0).IsExported() {
		b.refuse(path, fmt.Sprintf("has type %s, whose %s comes from an embedded type and does not store its other fields", p.typ, pair.writeName),
			"give the embedded type a field name")
		p.shape = shapeMarshaler
		return true
	}
	p.elem = b.plan(p.typ.Field(0).Type, path)
	return true
}
