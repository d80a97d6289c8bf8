package codec

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/roundtrip"
)

// own says how a type that marshals itself does so.
type own struct {
	kind ownKind
	// text and binary: the type has that pair too. Which of them wrote a stored value shows in its msgpack code.
	text, binary bool
	// addressed: the writing method has a pointer receiver.
	addressed bool
}

type ownKind uint8

const (
	ownNone ownKind = iota
	ownStream
	ownMsgpack
	ownBinary
	ownText
	ownJSON
)

var writingMethod = [...]roundtrip.Methods{
	ownStream: roundtrip.EncodeMsgpack, ownMsgpack: roundtrip.MarshalMsgpack, ownBinary: roundtrip.MarshalBinary,
	ownText: roundtrip.MarshalText, ownJSON: roundtrip.MarshalJSON,
}

func (k ownKind) isKey() bool { return k == ownBinary || k == ownText || k == ownJSON }

var (
	textMarshaler   = reflect.TypeFor[encoding.TextMarshaler]()
	textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()
)

// ownPair is a pair of methods that stores a type and reads it back.
type ownPair struct {
	kind      ownKind
	write     reflect.Type
	read      reflect.Type
	writeName string
	readName  string
}

var (
	textPair     = ownPair{ownText, textMarshaler, textUnmarshaler, "MarshalText", "UnmarshalText"}
	binaryPair   = ownPair{ownBinary, reflect.TypeFor[encoding.BinaryMarshaler](), reflect.TypeFor[encoding.BinaryUnmarshaler](), "MarshalBinary", "UnmarshalBinary"}
	msgpackPairs = []ownPair{
		{ownStream, reflect.TypeFor[msgpack.CustomEncoder](), reflect.TypeFor[msgpack.CustomDecoder](), "EncodeMsgpack", "DecodeMsgpack"},
		{ownMsgpack, reflect.TypeFor[msgpack.Marshaler](), reflect.TypeFor[msgpack.Unmarshaler](), "MarshalMsgpack", "UnmarshalMsgpack"},
		binaryPair,
		textPair,
	}
	jsonPairs = []ownPair{
		{ownJSON, reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](), "MarshalJSON", "UnmarshalJSON"},
		textPair,
	}
)

// implements reports whether a variable of type t has the methods of iface.
func implements(t, iface reflect.Type) bool {
	return t.Implements(iface) || t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface && reflect.PointerTo(t).Implements(iface)
}

// planOwn plans a type with marshalling of its own, and reports whether t is one. Pointers are planned by what they
// point to, which has the same methods.
func (b *planBuilder) planOwn(p *plan, path string) bool {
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
			b.refuse(path, fmt.Sprintf("has type %s with %s but without %s", t, have, miss), "add "+miss+", or use another type")
			p.shape = shapeOwn
			return true
		}
		if roundtrip.Promoted(t, writingMethod[pair.kind]) {
			return b.planPromoted(p, pair, path)
		}
		p.shape = shapeOwn
		p.own = own{
			kind:      pair.kind,
			text:      implements(t, textPair.write) && implements(t, textPair.read),
			binary:    implements(t, binaryPair.write) && implements(t, binaryPair.read),
			addressed: !t.Implements(pair.write),
		}
		return true
	}
	return false
}

// planPromoted plans a struct whose marshalling belongs to a type that it embeds. With that one field it is stored as
// the field is; any other field would be lost, because the method does not know it.
func (b *planBuilder) planPromoted(p *plan, pair ownPair, path string) bool {
	p.shape = shapeWrap
	if p.typ.NumField() != 1 || p.typ.Field(0).Type.Kind() == reflect.Pointer || !p.typ.Field(0).IsExported() {
		b.refuse(path, fmt.Sprintf("has type %s, whose %s comes from an embedded type and does not store its other fields", p.typ, pair.writeName),
			"give the embedded type a field name")
		p.shape = shapeOwn
		return true
	}
	p.elem = b.plan(p.typ.Field(0).Type, path)
	return true
}
