package wire

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// jsonCodec returns the codec that stores a value as a jsonb document.
func jsonCodec(t reflect.Type, path string) (Codec, error) { return newJSONCodec(t, path, false) }

func newJSONCodec(t reflect.Type, path string, keepsEmpty bool) (Codec, error) {
	c := checkJSON(t, path, false)
	byAddress := c.needsAddress
	if byAddress {
		c = checkJSON(t, path, true)
	}
	if c.unsupported != nil {
		return Codec{}, c.unsupported
	}
	w := newCodec("text", "jsonb",
		func(v reflect.Value) (string, error) {
			data, err := encodeJSON(v, byAddress, keepsEmpty)
			return string(data), err
		},
		func(s string, v reflect.Value) error { return decodeJSON([]byte(s), v, c.syntaxSensitive) })
	w.Lossy = c.lossy
	w.document = sync.OnceValue(func() *docPlan { return docPlans{}.of(docKey{typ: t, addressable: byAddress, keepsEmpty: keepsEmpty}) })
	return w, nil
}

// encodeJSON marshals v. Marshal methods of v with a pointer receiver are called only if byAddress is set. For keepsEmpty,
// see [Codec.KeepEmpty].
func encodeJSON(v reflect.Value, byAddress, keepsEmpty bool) ([]byte, error) {
	if byAddress {
		v = v.Addr()
	}
	data, err := json.Marshal(v.Interface())
	if err == nil && keepsEmpty {
		data, err = addOmitted(v, data)
	}
	if err != nil {
		return nil, &unstorable{err, "replace the value in the fold, or give it a column of its own"}
	}
	if hasZeroEscape(data) {
		return data, errZeroByte
	}
	return data, CheckText(string(data))
}

// decodeJSON unmarshals data into v. With canonical set, the result is the same whether or not the data has been
// through jsonb, which rewrites spaces, escapes, numbers and the order of keys.
func decodeJSON(data []byte, v reflect.Value, canonical bool) error {
	if canonical {
		var tree any
		dec := json.NewDecoder(bytes.NewReader(data))
		dec.UseNumber()
		if err := dec.Decode(&tree); err != nil {
			return err
		}
		var out bytes.Buffer
		enc := json.NewEncoder(&out)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(plainNumbers(tree)); err != nil {
			return err
		}
		data = out.Bytes()
	}
	v.SetZero()
	return json.Unmarshal(data, v.Addr().Interface())
}

func plainNumbers(tree any) any {
	switch t := tree.(type) {
	case json.Number:
		return json.Number(plainNumber(string(t)))
	case []any:
		for i := range t {
			t[i] = plainNumbers(t[i])
		}
	case map[string]any:
		for key := range t {
			t[key] = plainNumbers(t[key])
		}
	}
	return tree
}

// PostgreSQL's numeric holds this many digits before and after the decimal point.
const maxWholeDigits, maxFractionDigits = 131072, 16383

// plainNumber formats a number as PostgreSQL's numeric does, without an exponent or a negative zero. Other text is
// unchanged.
func plainNumber(s string) string {
	mantissa, exponent, scientific := strings.Cut(strings.ToLower(s), "e")
	if !scientific {
		if strings.Trim(s, "-0.") == "" {
			return strings.TrimPrefix(s, "-")
		}
		return s
	}
	shift, err := strconv.Atoi(exponent)
	if err != nil || shift > maxWholeDigits || shift < -maxFractionDigits {
		return s
	}
	n, ok := new(big.Rat).SetString(s)
	if !ok {
		return s
	}
	_, fraction, _ := strings.Cut(mantissa, ".")
	return n.FloatString(max(len(fraction)-shift, 0))
}

// roundTripJSON replaces v by the value that a jsonb column would return for it. It fails when data would be lost.
func (w docWalk) roundTripJSON(p *docPlan, v reflect.Value) error {
	if budget := math.MaxInt; p.assignable && p.isStable(v, &budget) {
		return nil
	}
	box := reflect.New(p.box).Elem()
	box.Field(0).Set(v)
	data, err := encodeJSON(box, p.addressable, p.keepsEmpty)
	if isBadText(err) || roundtrip.HasReplacement(data) {
		if repaired, err := repairStrings(v); err != nil {
			return err
		} else if repaired {
			w.pass.Late = w.pass.Late || w.late
			return w.roundTripJSON(p, v)
		}
		data, err = repairJSON(data), nil
	}
	if err != nil {
		return err
	}
	if err := decodeJSON(data, box, p.syntaxSensitive || hasNegativeZero(data)); err != nil {
		return fmt.Errorf("%s cannot be read back: %w: give it matching marshal and unmarshal methods", p.typ, err)
	}
	if !w.late || roundtrip.Changed(v, box.Field(0)) {
		w.pass.Late = w.pass.Late || w.late
		if err := roundtrip.Lost(v, box.Field(0), roundtrip.ReadJSON); err != nil {
			return err
		}
	}
	v.Set(box.Field(0))
	return nil
}

func hasNegativeZero(data []byte) bool {
	return bytes.Contains(data, []byte("-0,")) || bytes.Contains(data, []byte("-0]")) || bytes.Contains(data, []byte("-0}"))
}

// hasZeroEscape reports whether b contains a \u0000 whose backslash is not itself escaped.
func hasZeroEscape(b []byte) bool {
	for i := 0; i+6 <= len(b); i++ {
		if b[i] != '\\' {
			continue
		}
		if string(b[i:i+6]) == `\u0000` {
			return true
		}
		i++
	}
	return false
}

// jsonCheck describes how encoding/json treats a type.
type jsonCheck struct {
	unsupported     error // the type cannot be stored
	lossy           error // see Codec.Lossy
	needsAddress    bool  // the value must be passed by pointer for its marshal method to be called
	syntaxSensitive bool  // the decoded value can depend on spacing, key order or number format
	omitsEmpty      bool  // it has a list or a map with omitempty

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
	c.syntaxSensitive = c.syntaxSensitive || roundtrip.Has(t, roundtrip.ReadJSONValue) || t == reflect.TypeFor[json.Number]()
	if t == bigFloatType {
		keepFirstError(fault, "%s: big.Float loses digits in its text form: use big.Rat or a decimal type", path)
		return
	}
	if roundtrip.Has(t, roundtrip.WriteJSON) {
		called := addressable || !roundtrip.NeedsAddress(t, roundtrip.WriteJSON)
		switch reads := roundtrip.Has(t, roundtrip.ReadJSON); {
		case called && reads:
			c.lossy = cmp.Or(c.lossy, checkPromoted(t, path, roundtrip.ReadJSON))
			if roundtrip.Shadowed(t, roundtrip.WriteJSONValue) || !writesJSON(t) && roundtrip.Shadowed(t, roundtrip.WriteText) {
				keepFirstError(&c.lossy, "%s: the marshal method of %s loses to that of an embedded type: give the embedded type a field name", path, t)
			}
			return
		case reads:
			c.needsAddress = true
			keepFirstError(&c.lossy, "%s: %s marshals through a pointer, which a map value does not have: use pointers as map values", path, t)
		case called && !roundtrip.Has(t, roundtrip.WriteJSONValue) && t.Kind() != reflect.String:
			keepFirstError(&c.lossy, "%s: %s has MarshalText but cannot be read back: add UnmarshalText", path, t)
		case called:
			fault = &c.lossy // without an unmarshal method it is decoded field by field, so a bad field only risks data loss
		}
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		c.visit(t.Elem(), path, true, fault)
	case reflect.Array:
		c.visit(t.Elem(), path, addressable, fault)
	case reflect.Map:
		if hasText(t.Key()) || t.Key().Implements(textAppenderType) && roundtrip.Has(t.Key(), roundtrip.UnmarshalText) {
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
	for f := range roundtrip.JSONFields(t) {
		here := path + "." + f.Name
		c.omitsEmpty = c.omitsEmpty || omitsEmpty(f)
		name := f.Key()
		inner := f.Inlined()
		inline := inner != nil
		pointer := f.Type.Kind() == reflect.Pointer
		if inline {
			name = "," + inner.String() // cannot collide with a JSON key; the duplicate check then stops a type that embeds itself
		}
		switch reason, remedy := f.Unsupported(); {
		case reason != "":
			keepFirstError(&c.lossy, "%s: the field %s: %s", here, reason, remedy)
		case !f.IsExported() && (!inline || pointer):
			keepFirstError(fault, "%s: the field is unexported and would be lost: export it, or give %s MarshalJSON and UnmarshalJSON", here, t)
		case f.Skipped:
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
