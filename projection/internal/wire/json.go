package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/roundtrip"
)

// jsonCodec returns the codec that stores a value as a jsonb document.
func jsonCodec(t reflect.Type, path string) (Codec, error) {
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
			data, err := encodeJSON(v, byAddress)
			return string(data), err
		},
		func(s string, v reflect.Value) error { return decodeJSON([]byte(s), v, c.syntaxSensitive) })
	w.Lossy = c.lossy
	w.document = sync.OnceValue(func() *docPlan { return docPlans{}.of(docKey{typ: t, addressable: byAddress}) })
	return w, nil
}

// encodeJSON marshals v. Marshal methods of v with a pointer receiver are called only if byAddress is set.
func encodeJSON(v reflect.Value, byAddress bool) ([]byte, error) {
	if byAddress {
		v = v.Addr()
	}
	data, err := json.Marshal(v.Interface())
	if err != nil {
		return nil, fmt.Errorf("%w: replace the value in the fold, or give it a column of its own", err)
	}
	if hasZeroEscape(data) {
		return nil, errors.New("a text in it contains a zero byte, which jsonb cannot store: remove it in the fold")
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
func (p *docPlan) roundTripJSON(v reflect.Value) error {
	if p.verbatim && (v.Kind() != reflect.String || CheckText(v.String()) == nil) {
		return nil
	}
	box := reflect.New(p.box).Elem()
	box.Field(0).Set(v)
	data, err := encodeJSON(box, p.addressable)
	if err != nil {
		return err
	}
	if err := decodeJSON(data, box, p.syntaxSensitive || hasNegativeZero(data)); err != nil {
		return fmt.Errorf("%s cannot be read back: %w: give it matching marshal and unmarshal methods", p.typ, err)
	}
	if err := roundtrip.Lost(v, box.Field(0), roundtrip.ReadJSON); err != nil {
		return err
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
