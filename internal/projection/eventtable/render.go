package eventtable

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// These limits keep a payload within the 256 MiB of a jsonb value, and within the server's default stack.
const (
	maxSize   = 96 << 20 // bytes of text, plus valueSize for each value
	valueSize = 32
	maxDepth  = 3000 // counts pointers too; the codecs allow 1,000 levels
)

var errTooLarge = errors.New("the payload is too large or too deeply nested for jsonb: read this event from the log")

// jsonbNumber matches the JSON numbers that certainly fit the type numeric.
var jsonbNumber = regexp.MustCompile(`^-?(0|[1-9][0-9]{0,999})(\.[0-9]{1,1000})?([eE][-+]?[0-9]{1,3})?$`)

// renderer converts payloads to the maps, slices and scalars that both encoding/json and jsonb accept.
type renderer struct {
	fields map[reflect.Type][]field // a cache of fieldsOf
	size   int                      // of the current event
	// quoteLong renders a number as a string if a reader with 64-bit numbers would round it.
	quoteLong bool
}

func newRenderer() *renderer { return &renderer{fields: map[reflect.Type][]field{}} }

// render returns v without its personal fields. It panics with errTooLarge beyond the limits.
func (r *renderer) render(v reflect.Value, depth int) any {
	if depth++; v.Kind() == reflect.String {
		r.size += v.Len()
	}
	if r.size += valueSize; r.size > maxSize || depth > maxDepth {
		panic(errTooLarge)
	}
	switch kind := v.Kind(); {
	case kind == reflect.Pointer, kind == reflect.Interface:
		return r.render(v.Elem(), depth)
	case kind == reflect.Invalid:
		return nil
	}
	if own, ok := marshal(v); ok {
		return r.render(reflect.ValueOf(own), depth)
	}
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[json.Number]() && jsonbNumber.MatchString(v.String()) && (!r.quoteLong || fits64Bits(v.String())):
		return json.Number(v.String())
	case kind == reflect.String:
		return safetext.Clean(v.String())
	case kind == reflect.Bool:
		return v.Bool()
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return v.Uint()
	case v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0)): // as PostgreSQL spells them
		return strings.NewReplacer("+", "", "Inf", "Infinity").Replace(fmt.Sprint(v.Float()))
	case v.CanFloat():
		return json.Number(strconv.FormatFloat(v.Float(), 'g', -1, v.Type().Bits()))
	case (kind == reflect.Slice || kind == reflect.Map) && v.IsNil():
		return nil
	case kind == reflect.Slice && v.Type().Elem() == reflect.TypeFor[byte]():
		return r.render(reflect.ValueOf(base64.StdEncoding.EncodeToString(v.Bytes())), depth)
	case kind == reflect.Slice, kind == reflect.Array:
		list := []any{}
		for i := range v.Len() {
			list = append(list, r.render(v.Index(i), depth))
		}
		return list
	case kind == reflect.Map:
		return r.renderMap(v, depth)
	case kind == reflect.Struct:
		object := map[string]any{}
		r.addFields(object, v, depth)
		return object
	}
	return fmt.Sprint(v) // a complex number of a custom codec
}

func (r *renderer) renderMap(v reflect.Value, depth int) map[string]any {
	type member struct {
		name, original string
		value          any
	}
	var members []member
	for key, value := range v.Seq2() {
		rendered := r.render(key, depth)
		name, ok := rendered.(string)
		if !ok {
			data, _ := json.Marshal(rendered) // render returns only values that encode
			name = string(data)
		}
		members = append(members, member{name, key.String(), r.render(value, depth)})
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.original, b.original) }) // so that a rebuild numbers equal names alike
	object := map[string]any{}
	for _, m := range members {
		add(object, m.name, m.value)
	}
	return object
}

// add stores a member of an object. It numbers a name that is taken, because jsonb would drop one of the values.
func add(object map[string]any, name string, value any) {
	for _, taken := object[name]; taken; _, taken = object[name] {
		name += "#" + strconv.Itoa(len(object))
	}
	object[name] = value
}

func (r *renderer) addFields(object map[string]any, v reflect.Value, depth int) {
	fields, ok := r.fields[v.Type()]
	if !ok {
		fields = fieldsOf(v.Type())
		r.fields[v.Type()] = fields
	}
	for _, f := range fields {
		switch value := v.Field(f.index); {
		case f.name != "":
			r.size += len(f.name)
			add(object, f.name, r.render(value, depth))
		case value.Kind() == reflect.Struct:
			r.addFields(object, value, depth)
		case !value.IsNil() && !value.Elem().IsNil(): // a oneof points to a struct with the one field that is set
			r.addFields(object, value.Elem().Elem(), depth)
		}
	}
}

// field is a struct field that is rendered. Its name is empty if its members are inlined.
type field struct {
	index int
	name  string
}

// fieldsOf returns the rendered fields of struct t. Their names do not depend on the codec.
func fieldsOf(t reflect.Type) (fields []field) {
	for f := range roundtrip.JSONFields(t) {
		tag, _ := personal.ParseTag(f.StructField) // an App refuses invalid tags
		name := f.TagName
		if _, option, ok := strings.Cut(f.Tag.Get("protobuf"), ",name="); ok {
			name, _, _ = strings.Cut(option, ",")
		}
		embedded := f.Anonymous && f.Type.Kind() == reflect.Struct
		switch {
		case tag.Role == personal.RolePersonal, tag.Role == personal.RoleErased:
		case !f.IsExported() && !embedded, f.Skipped, f.Tag.Get("msgpack") == "-":
		case embedded && name == "" && !marshalsItself(f.Type), f.Tag.Get("protobuf_oneof") != "":
			fields = append(fields, field{index: f.Index[0]})
		default:
			fields = append(fields, field{f.Index[0], safetext.Clean(cmp.Or(name, f.Name))})
		}
	}
	return fields
}

// marshalsItself reports whether the marshal methods of t are used. They are not if they could write a personal field,
// or if they belong to an embedded type and would omit the other fields.
func marshalsItself(t reflect.Type) bool {
	methods := roundtrip.WriteJSON
	if !roundtrip.Has(t, methods) {
		methods = roundtrip.WriteMsgpack
	}
	partial := t.Kind() == reflect.Struct && t.NumField() > 1 && roundtrip.Promoted(t, methods)
	return roundtrip.Has(t, methods) && !partial && !personal.Has(t)
}

// marshal returns the value that the methods of v give it. It reports false if there is no suitable method, or if that
// method fails, as MarshalJSON may for NaN.
func marshal(v reflect.Value) (own any, ok bool) {
	t := v.Type()
	if t.PkgPath() == "" || !v.CanInterface() || personal.Has(t) {
		return nil, false
	}
	if !v.CanAddr() {
		v = roundtrip.Copy(v)
	}
	pointer := v.Addr().Interface()
	switch m := pointer.(type) {
	case *time.Time:
		return m.UTC().Format(time.RFC3339Nano), true
	case *url.URL:
		return m.String(), true
	case protobufTimestamp:
		return m.AsTime(), true
	case protobufEnum:
		return m.String(), true
	}
	if !marshalsItself(t) {
		return nil, false
	}
	if roundtrip.Has(t, roundtrip.WriteJSONValue) {
		if data, err := json.Marshal(pointer); err == nil {
			d := json.NewDecoder(bytes.NewReader(data))
			d.UseNumber()
			err = d.Decode(&own)
			return own, err == nil
		}
	}
	if text, ok, err := roundtrip.Text(pointer); ok {
		return string(text), err == nil
	}
	if t.Kind() != reflect.Struct || slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported) {
		return nil, false
	}
	data, err := msgpack.Marshal(pointer) // only a binary method can read the fields
	if err == nil && msgpack.Unmarshal(data, &own) != nil {
		own = data
	}
	return own, err == nil
}

// Generated protobuf types are recognized by their methods, so that an App does not link the protobuf module.
type (
	protobufTimestamp interface {
		AsTime() time.Time
		ProtoMessage()
	}
	protobufEnum interface {
		EnumDescriptor() ([]byte, []int)
		String() string
	}
)

// describe returns the names and kinds of the values that are rendered for t. seen numbers the types that were described.
func describe(t reflect.Type, seen map[reflect.Type]int) string {
	if n, ok := seen[t]; ok {
		return fmt.Sprint("@", n)
	}
	text := t.Kind().String()
	if marshalsItself(t) {
		text += " with methods"
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		seen[t] = len(seen)
		return text + " of " + describe(t.Elem(), seen)
	case reflect.Struct:
		if seen[t] = len(seen); t == reflect.TypeFor[url.URL]() { // its fields vary with the Go release
			return text
		}
		members := map[string][]reflect.Type{}
		for _, f := range fieldsOf(t) {
			members[f.name] = append(members[f.name], t.Field(f.index).Type)
		}
		for _, name := range slices.Sorted(maps.Keys(members)) {
			for _, member := range members[name] {
				text += fmt.Sprintf(" %q (%s)", name, describe(member, seen))
			}
		}
	}
	return text
}
