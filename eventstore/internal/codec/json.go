package codec

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// JSON is an eventstore.Codec that wraps encoding/json. Before encoding, it rejects values that JSON would alter. After
// decoding, it converts times to UTC, except those of commands.
type JSON struct{ planner }

func (c *JSON) ContentType() string { return "application/json" }

// storedJSON selects the stored form, which is that of encoding/json without escapes for HTML. Text that is not valid
// UTF-8 is an error, and is not replaced.
var storedJSON = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.AllowInvalidUTF8(false))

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
	data, err := jsonv2.Marshal(v, storedJSON)
	if err != nil {
		if _, lenient := json.Marshal(v); lenient == nil { // all other strings have been checked
			err = invalidMarshaledText()
		}
		return nil, err
	}
	// A marshal method may have called an encoder that replaces invalid text. Only the value shows whether U+FFFD is genuine.
	if roundtrip.HasReplacement(data) {
		if err := (jsonCheck{marshalers: true}).value(p, value, 0); err != nil {
			return nil, err
		}
	}
	if waits := c.waitsOf(p, value); len(waits) > 0 {
		data = withJSONMember(data, upcast.WaitMember, waits)
	}
	if c.use == upcast.AsCommand && p.hasTime && p.shape == shapeStruct {
		if zones := jsonZonesOf(value); len(zones) > 0 {
			data = withJSONMember(data, upcast.ZonesMember, zones)
		}
	}
	return data, nil
}

// withJSONMember adds a member to the end of an encoded object.
func withJSONMember[T []string | map[string]string](object []byte, name string, texts T) []byte {
	separator := ","
	if string(object) == "{}" {
		separator = ""
	}
	value, _ := json.Marshal(texts) // strings always encode
	return fmt.Appendf(object[:len(object)-1], "%s%q:%s}", separator, name, value)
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
		if c.marshalers && p.marshaler.kind == marshalerJSON && roundtrip.ReplacesText(roundtrip.Copy(v).Addr().Interface()) {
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
			if err := (jsonCheck{}).value(p.key, iter.Key(), 0); err != nil { // a key is written as text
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
		_, err := c.unmarshalEnvelope(data, v, nil, false)
		return err
	}
	value, p, err := c.decodeTarget(v)
	if err != nil {
		return err
	}
	if p.shape == shapeStruct && bytes.Equal(bytes.TrimSpace(data), []byte("null")) {
		return errNilPayload
	}
	if err := jsonv2.Unmarshal(data, v, storedJSON); err != nil {
		if json.Valid(data) && !jsontext.Value(data).IsValid(storedJSON) { // err would quote the text
			return &fieldError{reason: "the data has text that is not valid UTF-8, or half of a surrogate pair"}
		}
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			// wrong.Value may include the stored number, which must not appear in errors.
			kind, _, _ := strings.Cut(wrong.Value, " ")
			return &fieldError{path: wrong.Field, reason: fmt.Sprintf("a stored %s does not fit %s", kind, wrong.Type)}
		}
		return err
	}
	if p.hasTime && c.use == upcast.AsCommand {
		return restoreJSONZones(p, value, data)
	}
	setTimes(p, value, time.Time.UTC)
	return nil
}

// setTimes replaces every time in v by the result of convert. v must be addressable. It has no cycles, because it was just decoded.
func setTimes(p *plan, v reflect.Value, convert func(time.Time) time.Time) {
	if !p.hasTime {
		return
	}
	switch p.shape {
	case shapeTime:
		t := v.Addr().Interface().(*time.Time)
		*t = convert(*t)
	case shapeWrapper:
		setTimes(p.elem, v.Field(0), convert)
	case shapePointer:
		if !v.IsNil() {
			setTimes(p.elem, v.Elem(), convert)
		}
	case shapeSlice, shapeArray:
		for i := range v.Len() {
			setTimes(p.elem, v.Index(i), convert)
		}
	case shapeMap:
		for _, key := range v.MapKeys() {
			elem := roundtrip.Copy(v.MapIndex(key))
			setTimes(p.elem, elem, convert)
			v.SetMapIndex(key, elem)
		}
	case shapeStruct:
		for i := range p.fields {
			setTimes(p.fields[i].plan, fieldOf(v, &p.fields[i]), convert)
		}
	}
}
