package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// JSON is an eventstore.Codec that wraps encoding/json. Before encoding, it rejects values that JSON would alter. After
// decoding, it converts times to UTC.
type JSON struct{ planner }

func (c *JSON) ContentType() string { return "application/json" }

type jsonWriter struct {
	buf bytes.Buffer
	enc *json.Encoder
}

var jsonWriters = sync.Pool{New: func() any {
	w := &jsonWriter{}
	w.enc = json.NewEncoder(&w.buf)
	w.enc.SetEscapeHTML(false)
	return w
}}

func (c *JSON) Marshal(v any) ([]byte, error) {
	value, p, err := c.encodeSource(v)
	if err != nil {
		return nil, err
	}
	if err := (jsonCheck{}).value(p, value, 0); err != nil {
		return nil, err
	}
	if value.CanAddr() {
		v = value.Addr().Interface()
	}
	w := jsonWriters.Get().(*jsonWriter)
	w.buf.Reset()
	err = w.enc.Encode(v)
	var data []byte
	if err == nil {
		data = bytes.Clone(bytes.TrimSuffix(w.buf.Bytes(), []byte("\n")))
	}
	if w.buf.Cap() <= maxScratch {
		jsonWriters.Put(w)
	}
	if err != nil {
		return nil, err
	}
	// Only a marshal method can have written invalid UTF-8, because all other strings have been checked. Encoders
	// replace it with U+FFFD. One that escapes the character has replaced something. encoding/json does not escape it,
	// so only the marshal method shows whether the character is genuine.
	if hasEscape(data, func(n uint64, _ []byte) bool { return n == utf8.RuneError }) {
		return nil, invalidMarshaledText()
	}
	if bytes.Contains(data, []byte(string(utf8.RuneError))) {
		if err := (jsonCheck{marshalers: true}).value(p, value, 0); err != nil {
			return nil, err
		}
	}
	return data, nil
}

func invalidMarshaledText() error {
	return &fieldError{
		reason: "a type that marshals itself wrote text that is not valid UTF-8",
		remedy: "encode it, for example as base64, or store the type with Msgpack",
	}
}

// jsonCheck finds the parts of a value that encoding/json would alter.
type jsonCheck struct {
	marshalers bool // also call marshal methods, and check their results
}

// value returns an error that names the first such field of v.
func (c jsonCheck) value(p *plan, v reflect.Value, depth int) error {
	switch p.shape {
	case shapeString:
		if !utf8.ValidString(v.String()) {
			return &fieldError{reason: "text is not valid UTF-8", remedy: "use []byte, or store the type with Msgpack"}
		}
	case shapeFloat32, shapeFloat64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return &fieldError{reason: "is not a finite number", remedy: "use a pointer, or store the type with Msgpack"}
		}
	case shapeTime:
		t := v.Interface().(time.Time)
		if _, offset := t.Zone(); offset%60 != 0 {
			return &fieldError{reason: "the time's zone has an offset with seconds, which JSON cuts off", remedy: "call UTC() on it"}
		}
		if year := t.Year(); year < 0 || year > 9999 {
			return &fieldError{reason: "the year is outside 0 to 9999", remedy: "store the type with Msgpack"}
		}
	case shapeMarshaler:
		if c.marshalers && !marshalsValidText(v) {
			return invalidMarshaledText()
		}
	case shapeWrapper:
		return c.value(p.elem, v.Field(0), depth)
	case shapePointer:
		if !v.IsNil() {
			return c.value(p.elem, v.Elem(), depth)
		}
	case shapeStruct, shapeMap, shapeSlice, shapeArray:
		if depth >= maxDepth {
			return &fieldError{reason: "is a cycle or nested too deep", err: errTooDeep}
		}
		return c.members(p, v, depth+1)
	}
	return nil
}

// marshalsValidText reports whether the marshal method of v keeps its text. The encoder reports the method's errors.
func marshalsValidText(v reflect.Value) bool {
	switch m := roundtrip.Copy(v).Addr().Interface().(type) {
	case json.Marshaler:
		return !roundtrip.ReplacesText(m)
	case encoding.TextMarshaler:
		text, _ := m.MarshalText()
		return utf8.Valid(text)
	}
	return true
}

// key checks a map key, for which encoding/json never calls MarshalJSON.
func (c jsonCheck) key(p *plan, v reflect.Value) error {
	if c.marshalers && p.shape == shapeMarshaler {
		if text, _ := roundtrip.Copy(v).Addr().Interface().(encoding.TextMarshaler).MarshalText(); !utf8.Valid(text) {
			return invalidMarshaledText()
		}
	}
	return jsonCheck{}.value(p, v, 0)
}

func (c jsonCheck) members(p *plan, v reflect.Value, depth int) error {
	switch p.shape {
	case shapeStruct:
		for i := range p.fields {
			f := &p.fields[i]
			if err := c.value(f.plan, fieldOf(v, f), depth); err != nil {
				return prependPath("."+f.goName, err)
			}
		}
	case shapeMap:
		iter := v.MapRange()
		for iter.Next() {
			if err := c.key(p.key, iter.Key()); err != nil {
				return prependPath("[key]", err)
			}
			if err := c.value(p.elem, iter.Value(), depth); err != nil {
				return prependPath("[value]", err)
			}
		}
	default:
		if p.elem.shape <= shapeUint {
			return nil
		}
		for i := range v.Len() {
			if err := c.value(p.elem, v.Index(i), depth); err != nil {
				return prependPath(fmt.Sprintf("[%d]", i), err)
			}
		}
	}
	return nil
}

func (c *JSON) Unmarshal(data []byte, v any) error {
	if personal.IsEnvelope(data) {
		_, err := c.unmarshalEnvelope(c, data, v, nil, false)
		return err
	}
	value, p, err := c.decodeTarget(v)
	if err != nil {
		return err
	}
	if p.shape == shapeStruct && bytes.Equal(bytes.TrimSpace(data), []byte("null")) {
		return errNilPayload
	}
	if !utf8.Valid(data) {
		return &fieldError{reason: "the data is not valid UTF-8"}
	}
	if hasEscape(data, isLoneSurrogate) {
		return &fieldError{reason: "the data has half of a surrogate pair, which JSON would replace"}
	}
	if err := json.Unmarshal(data, v); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			// wrong.Value may include the stored number, which must not appear in errors.
			kind, _, _ := strings.Cut(wrong.Value, " ")
			return &fieldError{path: wrong.Field, reason: fmt.Sprintf("a stored %s does not fit %s", kind, wrong.Type)}
		}
		return err
	}
	if p.hasTime {
		setUTC(p, value)
	}
	return nil
}

// hasEscape reports whether match returns true for any \uXXXX escape in data. match receives the escape's code unit and
// the bytes that follow it.
func hasEscape(data []byte, match func(n uint64, rest []byte) bool) bool {
	for {
		i := bytes.IndexByte(data, '\\')
		if i < 0 || i+1 >= len(data) {
			return false
		}
		if n, ok := parseEscape(data[i:]); ok {
			if match(n, data[i+6:]) {
				return true
			}
			// Skip the second half of a surrogate pair, which match has seen with the first.
			if _, low := parseEscape(data[i+6:]); low && n >= 0xd800 && n < 0xdc00 {
				i += 6
			}
			data = data[i+6:]
			continue
		}
		data = data[i+2:]
	}
}

// parseEscape returns the code unit of the \uXXXX escape at the start of data, and whether there is one.
func parseEscape(data []byte) (uint64, bool) {
	if len(data) < 6 || data[0] != '\\' || data[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(data[2:6]), 16, 16)
	return n, err == nil
}

func isLoneSurrogate(n uint64, rest []byte) bool {
	switch {
	case n >= 0xdc00 && n < 0xe000:
		return true
	case n >= 0xd800 && n < 0xdc00:
		low, ok := parseEscape(rest)
		return !ok || low < 0xdc00 || low >= 0xe000
	}
	return false
}

// setUTC converts every time in v to UTC. v must be addressable. It has no cycles, because it was just decoded.
func setUTC(p *plan, v reflect.Value) {
	if !p.hasTime {
		return
	}
	switch p.shape {
	case shapeTime:
		t := v.Addr().Interface().(*time.Time)
		*t = t.UTC()
	case shapeWrapper:
		setUTC(p.elem, v.Field(0))
	case shapePointer:
		if !v.IsNil() {
			setUTC(p.elem, v.Elem())
		}
	case shapeSlice, shapeArray:
		for i := range v.Len() {
			setUTC(p.elem, v.Index(i))
		}
	case shapeMap:
		for _, key := range v.MapKeys() {
			elem := reflect.New(p.elem.typ).Elem()
			elem.Set(v.MapIndex(key))
			setUTC(p.elem, elem)
			v.SetMapIndex(key, elem)
		}
	case shapeStruct:
		for i := range p.fields {
			setUTC(p.fields[i].plan, fieldOf(v, &p.fields[i]))
		}
	}
}
