package wire

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/roundtrip"
)

// jsonCheck describes how encoding/json treats a type.
type jsonCheck struct {
	unsupported     error // the type cannot be stored
	lossy           error // see Codec.Lossy
	needsAddress    bool  // a marshal method with a pointer receiver is not called
	syntaxSensitive bool  // the decoded value can depend on spacing, key order or number format

	seen map[docKey]bool
}

func checkJSON(t reflect.Type, path string, addressable bool) *jsonCheck {
	c := &jsonCheck{seen: map[docKey]bool{}}
	c.visit(t, path, addressable, &c.unsupported)
	return c
}

// keepFirstError stores an error in *to, unless it already holds one.
func keepFirstError(to *error, format string, args ...any) {
	if *to == nil {
		*to = fmt.Errorf(format, args...)
	}
}

func (c *jsonCheck) visit(t reflect.Type, path string, addressable bool, fault *error) {
	key := docKey{typ: t, addressable: addressable}
	if c.seen[key] || roundtrip.Immutable(t) {
		return
	}
	c.seen[key] = true
	c.syntaxSensitive = c.syntaxSensitive || roundtrip.Has(t, roundtrip.UnmarshalJSON) || t == reflect.TypeFor[json.Number]()
	if t == bigFloatType {
		keepFirstError(fault, "%s: big.Float loses digits in its text form: use big.Rat or a decimal type", path)
		return
	}
	if roundtrip.Has(t, roundtrip.WriteJSON) {
		called := addressable || t.Implements(jsonMarshalerType) || t.Implements(textMarshalerType)
		switch reads := roundtrip.Has(t, roundtrip.ReadJSON); {
		case called && reads:
			c.lossy = cmp.Or(c.lossy, checkPromoted(t, path, roundtrip.ReadJSON))
			return
		case reads:
			c.needsAddress = true
			keepFirstError(&c.lossy, "%s: %s marshals through a pointer, which a map value does not have: use pointers as map values", path, t)
		case called && !roundtrip.Has(t, roundtrip.MarshalJSON) && t.Kind() != reflect.String:
			keepFirstError(&c.lossy, "%s: %s has MarshalText but cannot be read back: add UnmarshalText", path, t)
		case called:
			fault = &c.lossy // it is read back field by field, without an unmarshal method
		}
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		c.visit(t.Elem(), path, true, fault)
	case reflect.Array:
		c.visit(t.Elem(), path, addressable, fault)
	case reflect.Map:
		if hasText(t.Key()) {
			c.lossy = cmp.Or(c.lossy, checkPromoted(t.Key(), path+" key", roundtrip.UnmarshalText))
		} else if !isPlainKey(t.Key()) {
			keepFirstError(fault, "%s: %s cannot be a key in jsonb: use a string, an integer, or a type with MarshalText and UnmarshalText", path, t.Key())
		}
		c.visit(t.Elem(), path, false, fault)
	case reflect.Struct:
		c.fields(t, path, addressable, fault, map[string]string{})
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		keepFirstError(fault, "%s: %s cannot be read back from jsonb: use a concrete type", path, t)
	}
}

func isPlainKey(t reflect.Type) bool {
	return t.Kind() == reflect.String || t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr
}

// fields checks a struct. names maps the keys of its JSON object to the fields that use them.
func (c *jsonCheck) fields(t reflect.Type, path string, addressable bool, fault *error, names map[string]string) {
	for f := range t.Fields() {
		here, tag := path+"."+f.Name, f.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		inner, pointer := f.Type, f.Type.Kind() == reflect.Pointer
		if pointer {
			inner = inner.Elem()
		}
		inline := f.Anonymous && name == "" && inner.Kind() == reflect.Struct
		if name = cmp.Or(name, f.Name); inline {
			name = "," + inner.String() // no key has a comma; this ends the recursion of a type that embeds itself
		}
		switch {
		case !f.IsExported() && (!inline || pointer):
			keepFirstError(fault, "%s: the field is unexported and would be lost: export it, or give %s MarshalJSON and UnmarshalJSON", here, t)
		case tag == "-":
			keepFirstError(&c.lossy, "%s: json:\"-\" would lose the field: remove the tag, or use a type without the field", here)
		case names[name] != "":
			keepFirstError(&c.lossy, "%s and %s have the same name in JSON, so data would be lost: give one another json tag", names[name], here)
		case inline && roundtrip.Has(inner, roundtrip.WriteJSON):
			names[name] = here
			var ignored error
			if c.fields(inner, here, addressable || pointer, &ignored, names); ignored != nil {
				keepFirstError(&c.lossy, "%s: the marshal methods of the embedded type are not called: give it a field name", here)
			}
		case inline:
			names[name] = here
			c.fields(inner, here, addressable || pointer, fault, names)
		default:
			names[name] = here
			c.visit(f.Type, here, addressable, fault)
		}
	}
}

// checkPromoted fails for a struct that inherits its unmarshal method from an embedded type, but holds other data too.
func checkPromoted(t reflect.Type, path string, read roundtrip.Methods) error {
	if !roundtrip.Promoted(t, read) {
		return nil
	}
	var data []reflect.Type
	for f := range t.Fields() {
		if f.Type.Size() > 0 {
			data = append(data, f.Type)
		}
	}
	if len(data) == 1 && roundtrip.Has(data[0], read) {
		return checkPromoted(data[0], path, read)
	}
	return fmt.Errorf("%s: %s gets its marshal methods from an embedded type, and they do not restore all of it: give the embedded type a field name", path, t)
}
