package codec

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"reflect"
	"slices"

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

func (k marshalerKind) canBeMapKey() bool {
	return k == marshalerBinary || k == marshalerText || k == marshalerJSON
}

// method is a marshal or unmarshal method.
type method struct {
	id    roundtrip.Methods // zero if no choice depends on whether it is promoted
	iface reflect.Type
}

func methodOf[I any](id roundtrip.Methods) method { return method{id, reflect.TypeFor[I]()} }

func (m method) name() string { return m.iface.Method(0).Name }

// methodPair holds the methods that write one form, and those that read it. A codec calls the first that a type has.
type methodPair struct {
	kind        marshalerKind
	write, read []method
	// standIn is called if a type has a method of read, but none of write. Alone, it does not change the encoding.
	standIn []method
}

var (
	marshalText   = methodOf[encoding.TextMarshaler](roundtrip.MarshalText)
	appendsText   = methodOf[encoding.TextAppender](roundtrip.AppendText)
	unmarshalText = methodOf[encoding.TextUnmarshaler](roundtrip.UnmarshalText)

	textPair   = methodPair{kind: marshalerText, write: []method{marshalText}, read: []method{unmarshalText}, standIn: []method{appendsText}}
	binaryPair = methodPair{
		kind:    marshalerBinary,
		write:   []method{methodOf[encoding.BinaryMarshaler](roundtrip.MarshalBinary)},
		read:    []method{methodOf[encoding.BinaryUnmarshaler](0)},
		standIn: []method{methodOf[encoding.BinaryAppender](roundtrip.AppendBinary)},
	}
	msgpackPairs = []methodPair{
		{kind: marshalerStream, write: []method{methodOf[msgpack.CustomEncoder](roundtrip.EncodeMsgpack)}, read: []method{methodOf[msgpack.CustomDecoder](0)}},
		{kind: marshalerMsgpack, write: []method{methodOf[msgpack.Marshaler](roundtrip.MarshalMsgpack)}, read: []method{methodOf[msgpack.Unmarshaler](0)}},
		binaryPair,
		textPair,
	}
	jsonPairs = []methodPair{
		{
			kind:  marshalerJSON,
			write: []method{methodOf[jsonv2.MarshalerTo](roundtrip.MarshalJSONTo), methodOf[jsonv2.Marshaler](roundtrip.MarshalJSON)},
			read:  []method{methodOf[jsonv2.UnmarshalerFrom](roundtrip.UnmarshalJSONFrom), methodOf[jsonv2.Unmarshaler](roundtrip.UnmarshalJSON)},
		},
		{kind: marshalerText, write: []method{appendsText, marshalText}, read: []method{unmarshalText}},
	}
)

// find returns the methods of the pair that a codec calls for t. A method that t lacks is nil.
func (pair methodPair) find(t reflect.Type) (write, read *method) {
	first := func(methods []method) *method {
		if i := slices.IndexFunc(methods, func(m method) bool { return implements(t, m.iface) }); i >= 0 {
			return &methods[i]
		}
		return nil
	}
	if write, read = first(pair.write), first(pair.read); write == nil && read != nil {
		write = first(pair.standIn)
	}
	return write, read
}

// complete reports whether t can be both written and read with the pair.
func (pair methodPair) complete(t reflect.Type) bool {
	write, read := pair.find(t)
	return write != nil && read != nil
}

// shadows reports whether t declares a method of the pair that a promoted method takes precedence over.
func (pair methodPair) shadows(t reflect.Type) bool {
	return slices.ContainsFunc([][]method{pair.write, pair.read}, func(methods []method) bool {
		var set roundtrip.Methods
		for _, m := range methods {
			set |= m.id
		}
		return roundtrip.Shadowed(t, set)
	})
}

func (b *planBuilder) pairs() []methodPair {
	if b.dialect == dialectJSON {
		return jsonPairs
	}
	return msgpackPairs
}

// implements reports whether a variable of type t has the methods of iface.
func implements(t, iface reflect.Type) bool {
	return t.Implements(iface) || t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface && reflect.PointerTo(t).Implements(iface)
}

// planMarshaler fills in p if its type has marshal methods, and reports whether it does. It ignores pointer types,
// because the plan of their element type finds the same methods.
func (b *planBuilder) planMarshaler(p *plan, path string) bool {
	t := p.typ
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface || t == reflect.TypeFor[json.Number]() {
		return false
	}
	for _, pair := range b.pairs() {
		write, read := pair.find(t)
		if write == nil && read == nil {
			continue
		}
		p.shape = shapeMarshaler
		lacks := func(have *method, missing []method) {
			miss := missing[len(missing)-1].name()
			b.refuse(path, fmt.Sprintf("has type %s, which has %s but no %s", t, have.name(), miss), "add "+miss+", or use another type")
		}
		switch {
		case write == nil:
			lacks(read, pair.write)
		case read == nil:
			lacks(write, pair.read)
		case pair.shadows(t):
			b.refuse(path, fmt.Sprintf("has type %s, whose own marshal methods lose to those of an embedded type", t),
				fmt.Sprintf("give the embedded type a field name, or declare %s and %s", write.name(), read.name()))
		case roundtrip.Promoted(t, write.id):
			b.planPromoted(p, write, path)
		default:
			p.marshaler = marshalerInfo{
				kind:            pair.kind,
				hasText:         textPair.complete(t),
				hasBinary:       binaryPair.complete(t),
				pointerReceiver: !t.Implements(write.iface),
			}
		}
		return true
	}
	return false
}

// planPromoted plans a struct whose marshal method is promoted from an embedded field. The struct is stored as that
// field. It must have no other fields, because the method would not store them.
func (b *planBuilder) planPromoted(p *plan, write *method, path string) {
	if p.typ.NumField() != 1 || p.typ.Field(0).Type.Kind() == reflect.Pointer || !p.typ.Field(0).IsExported() {
		b.refuse(path, fmt.Sprintf("has type %s, whose %s comes from an embedded type and does not store its other fields", p.typ, write.name()),
			"give the embedded type a field name")
		return
	}
	p.shape, p.elem = shapeWrapper, b.plan(p.typ.Field(0).Type, path)
}
