package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	shapes "github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Shape implements [shapes.Describer].
func (p *planner) Shape(t reflect.Type) *shapes.Node {
	root, err := p.planOf(t)
	if err != nil {
		return &shapes.Node{Kind: shapes.Refused, Reads: func([]byte) bool { return false }}
	}
	return describer{p.dialect == dialectJSON, p.codec(), map[*plan]*shapes.Node{}}.nodeOf(root)
}

// describer converts plans to shapes.
type describer struct {
	json  bool
	codec upcast.Codec
	nodes map[*plan]*shapes.Node
}

func (d describer) nodeOf(p *plan) *shapes.Node {
	if p.shape == shapePointer || p.shape == shapeWrapper {
		return d.nodeOf(p.elem)
	}
	if n := d.nodes[p]; n != nil {
		return n
	}
	n := &shapes.Node{}
	d.nodes[p] = n
	switch p.shape {
	case shapeStruct:
		n.Kind, n.IgnoreCase, n.Fields = shapes.Struct, d.json, map[string]*shapes.Field{}
		for _, f := range p.fields {
			n.Fields[f.name] = &shapes.Field{Node: d.fieldNode(p, f), OldCode: f.oldCode, Optional: f.omitEmpty, NeedsValue: !d.holdsNil(f.plan)}
			n.IgnoreCase = n.IgnoreCase && !f.exactCase
		}
		for name, i := range p.byName {
			if f := n.Fields[p.fields[i].name]; name != p.fields[i].name {
				f.Aliases = append(f.Aliases, name)
			}
		}
	case shapeSlice:
		n.Kind, n.Elem = shapes.List, d.nodeOf(p.elem)
	case shapeArray:
		n.Kind, n.Elem = fmt.Sprintf("[%d]", p.typ.Len()), d.nodeOf(p.elem)
	case shapeMap:
		n.Kind, n.Key, n.Elem = shapes.Map, d.nodeOf(p.key), d.nodeOf(p.elem)
		if d.json { // JSON quotes map keys of every type
			keys := reflect.MapOf(p.key.typ, reflect.TypeFor[int]())
			n.Key = &shapes.Node{Kind: n.Key.Kind, OwnDecoder: n.Key.OwnDecoder, Reads: func(key []byte) bool {
				object, err := json.Marshal(map[string]int{string(key): 0})
				return err == nil && d.canDecode(object, keys)
			}}
		}
	default:
		n.Kind, n.OwnDecoder = shapes.StableKind(d.scalarKind(p)), p.shape == shapeMarshaler && !isLibraryType(p.typ)
		n.Zeroes = func(data []byte) bool { return d.losesText(data, p.typ) }
		n.Reads = func(data []byte) bool {
			return d.canDecode(data, p.typ) && (d.json || p.shape != shapeString || !holdsBinary(data))
		}
	}
	n.ElemNeedsValue = n.Elem != nil && !d.holdsNil(p.elem)
	return n
}

// holdsNil reports whether the codec writes some value of a type as nil.
func (d describer) holdsNil(p *plan) (holds bool) {
	switch p.shape {
	case shapePointer, shapeSlice, shapeMap, shapeBytes:
		return true
	case shapeWrapper:
		return d.holdsNil(p.elem)
	case shapeMarshaler:
		defer func() { _ = recover() }() // an application's marshal method may panic on the zero value
		zero, _ := d.codec.Marshal(reflect.New(p.typ).Interface())
		return string(zero) == "null" || bytes.Equal(zero, []byte{codeNil})
	}
	return false
}

// isLibraryType reports whether t is a well-known type whose unmarshal method can be trusted to read its earlier
// output.
func isLibraryType(t reflect.Type) bool {
	return roundtrip.Immutable(t) || slices.Contains([]string{"encoding/json", "encoding/json/jsontext", "math/big", "net", "net/url"}, t.PkgPath())
}

// fieldNode returns the shape of field f. It accounts for the tag option "string", which makes encoding/json quote a
// scalar.
func (d describer) fieldNode(owner *plan, f fieldPlan) *shapes.Node {
	n := d.nodeOf(f.plan)
	if !d.json || !owner.quotes(f) {
		return n
	}
	return &shapes.Node{Kind: shapes.Text + n.Kind, Reads: func(data []byte) bool {
		var text string
		return json.Unmarshal(data, &text) == nil && n.Reads([]byte(text))
	}}
}

func (d describer) scalarKind(p *plan) string {
	switch {
	case d.json && p.typ == reflect.TypeFor[json.Number]():
		return shapes.Custom + p.typ.String()
	case p.shape == shapeInt:
		return fmt.Sprint("int", p.bits)
	case p.shape == shapeUint:
		return fmt.Sprint("uint", p.bits)
	case p.shape == shapeBytes && d.json:
		return "base64"
	case p.shape == shapeBytes:
		return "bytes"
	case p.shape == shapeTime && !d.json:
		return "time"
	case p.shape == shapeTime, p.marshaler.kind == marshalerText:
		return shapes.Text + p.typ.String()
	case p.shape == shapeByteArray:
		return fmt.Sprintf("%s[%d]byte", shapes.Binary, p.typ.Len())
	case p.marshaler.kind == marshalerBinary:
		return shapes.Binary + p.typ.String()
	case p.shape == shapeMarshaler:
		return shapes.Custom + p.typ.String()
	}
	return p.typ.Kind().String()
}

func (d describer) canDecode(data []byte, t reflect.Type) (ok bool) {
	defer func() { _ = recover() }() // an application's unmarshal method may panic on another type's bytes
	return d.codec.Unmarshal(data, reflect.New(t).Interface()) == nil
}

// losesText reports whether data holds text that silently decodes to the zero value of t, as an unknown enum name may.
// The zero value's own text does not count.
func (d describer) losesText(data []byte, t reflect.Type) (lost bool) {
	defer func() { _ = recover() }() // as in canDecode
	value := reflect.New(t)
	if d.codec.Unmarshal(data, value.Interface()) != nil || !value.Elem().IsZero() {
		return false
	}
	letters := func(data []byte) []byte {
		return slices.DeleteFunc(slices.Clone(data), func(b byte) bool { return b|0x20 < 'a' || b|0x20 > 'z' })
	}
	zero, _ := d.codec.Marshal(value.Interface()) // if this fails, zero is empty and matches no text
	return len(letters(data)) > 0 && !bytes.EqualFold(letters(data), letters(zero))
}

// holdsBinary reports whether a MessagePack value is a byte string that is not text, such as a UUID.
func holdsBinary(data []byte) bool {
	content, err := (&msgpackReader{data: data}).readBytes()
	return err == nil && data[0] >= codeBin8 && data[0] <= codeBin32 && (!utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0)
}
