package codec

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"iter"

	shapes "github.com/daybook-go/daybook/internal/evolution/shape"
)

func noMembers(func(shapes.Member) bool) {}

// Split implements [shapes.Splitter].
func (c *Msgpack) Split(data []byte) (shapes.Form, iter.Seq[shapes.Member]) {
	header := msgpackReader{data: data}
	if header.skip(0) != nil || header.pos != len(data) || data[0] == codeNil {
		return shapes.Absent, noMembers
	}
	header.pos = 0
	form := shapes.Object
	n, err := header.readLength(data[0], 0x80, codeMap16, 2)
	if err != nil {
		if n, err = header.readLength(data[0], 0x90, codeArray16, 1); err != nil {
			return shapes.Scalar, noMembers
		}
		form = shapes.Array
	}
	return form, eachMsgpackMember(data[header.pos:], form, n)
}

// eachMsgpackMember yields the n members that follow the header of a valid map or array.
func eachMsgpackMember(data []byte, form shapes.Form, n int) iter.Seq[shapes.Member] {
	return func(yield func(shapes.Member) bool) {
		r := msgpackReader{data: data}
		next := func() []byte {
			start := r.pos
			_ = r.skip(0)
			return data[start:r.pos]
		}
		for range n {
			var m shapes.Member
			if form == shapes.Object {
				m.Key = next()
				name, _ := (&msgpackReader{data: m.Key}).readBytes() // only string keys have a name
				m.Name = string(name)
			}
			if m.Value = next(); !yield(m) {
				return
			}
		}
	}
}

// Split implements [shapes.Splitter].
func (c *JSON) Split(data []byte) (shapes.Form, iter.Seq[shapes.Member]) {
	switch data = bytes.TrimSpace(data); {
	case !json.Valid(data) || data[0] == 'n':
		return shapes.Absent, noMembers
	case data[0] == '{':
		return shapes.Object, eachJSONMember(data)
	case data[0] == '[':
		return shapes.Array, eachJSONMember(data)
	}
	return shapes.Scalar, noMembers
}

// eachJSONMember yields the members of a valid object or array. Their values refer to data.
func eachJSONMember(data []byte) iter.Seq[shapes.Member] {
	return func(yield func(shapes.Member) bool) {
		// The decoder does not copy a bytes.Buffer.
		dec := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
		_, _ = dec.ReadToken()
		for kind := dec.PeekKind(); kind != '}' && kind != ']'; kind = dec.PeekKind() {
			var m shapes.Member
			if data[0] == '{' {
				name, _ := dec.ReadToken()
				m.Name = name.String()
				m.Key = []byte(m.Name)
			}
			value, err := dec.ReadValue()
			end := int(dec.InputOffset())
			if m.Value = data[end-len(value) : end]; err != nil || !yield(m) {
				return
			}
		}
	}
}
