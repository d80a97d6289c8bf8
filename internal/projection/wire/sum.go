package wire

import (
	"encoding"
	"fmt"
	"math/big"
	"reflect"
)

// Sum adds up a numeric column, and converts the result to a Go value.
type Sum struct {
	// SQL is the aggregate expression. It is never NULL.
	SQL string
	// field is the Go type of the column's numbers, and codec its codec. Both skip a wrapper such as sql.Null.
	field reflect.Type
	codec Codec
	// The result is in float for a column of floats, and otherwise in text.
	float float64
	text  string
}

// Sum returns the sum of a column that holds values of type t. If they are not numbers, the error gives a remedy.
func (w *Codec) Sum(t reflect.Type, column string) (*Sum, error) {
	s := &Sum{field: t, codec: *w}
	if _, err := documentOrder(t); w.IsDocument() && err == nil {
		if hasValidField(t) {
			s.field = t.Field(0).Type
		}
		if s.field.Kind() == reflect.Pointer {
			s.field = s.field.Elem()
		}
		s.codec, _ = For(s.field, "", "") // without a codec, the column is refused below
		column = documentText(t, column)
	}
	switch s.codec.SQL {
	case "double precision":
		s.SQL = "coalesce(sum(" + column + "::double precision), 0)"
	case "bigint", "numeric(20)", "numeric":
		if w.IsDocument() {
			column += "::numeric"
		}
		s.SQL = "coalesce(sum(" + column + "), 0)::text" // PostgreSQL adds bigints as numeric
	case "text":
		if hasTextByAddress(t) {
			return nil, fmt.Errorf(`%s is stored as text: if that text is a number, tag the field db:",numeric" and raise Version`, t)
		}
		fallthrough
	default:
		return nil, fmt.Errorf("%s is stored as %s: name a column of integers, decimals or floats", t, w.SQL)
	}
	return s, nil
}

func (s *Sum) isFloat() bool { return s.codec.SQL == "double precision" }

// Target returns the scan target for the result of SQL.
func (s *Sum) Target() any {
	if s.isFloat() {
		return &s.float
	}
	return &s.text
}

// Accepts reports whether a variable of type t can receive such a sum, provided that the sum fits.
func (s *Sum) Accepts(t reflect.Type) bool {
	zero := reflect.Zero(t)
	switch {
	case t == s.field:
		return true
	case isNullWrapper(t) && !hasTextByAddress(t):
		return s.Accepts(t.Field(0).Type)
	case s.isFloat():
		return zero.CanFloat()
	}
	return zero.CanInt() || zero.CanUint() || hasTextByAddress(t) && (IsNumber(t) || isDecimal(t))
}

// Remedy lists the types that [Sum.Accepts] accepts.
func (s *Sum) Remedy() string {
	if s.isFloat() {
		return "pass a pointer to a float64"
	}
	return "pass a pointer to an integer, a big.Int, a big.Rat or a decimal"
}

// WiderRemedy names the types that hold a sum for which [Sum.Decode] has failed.
func (s *Sum) WiderRemedy() string {
	if s.isFloat() {
		return s.Remedy()
	}
	return "pass a pointer to a wider type, such as big.Int for a whole number or big.Rat for any number"
}

// Decode stores the scanned result in v, a zero value of an accepted type. It reports false if v cannot hold it.
func (s *Sum) Decode(v reflect.Value) bool {
	t := v.Type()
	switch {
	case t != s.field && isNullWrapper(t) && !hasTextByAddress(t):
		v.Field(1).SetBool(true)
		return s.Decode(v.Field(0))
	case s.isFloat() && v.CanFloat():
		v.SetFloat(s.float)
		return !v.OverflowFloat(s.float)
	case s.isFloat():
		return s.decodeAsField(s.float, v)
	}
	n := parseNumber(s.text)
	switch {
	case n == nil: // NaN or infinity
		return false
	case t == bigIntType:
		v.Addr().Interface().(*big.Int).Set(n.Num())
		return n.IsInt()
	case s.readsText(v):
		return decodeExactly(s.text, n, v)
	case !n.IsInt():
		return false
	case v.CanInt():
		v.SetInt(n.Num().Int64())
		return n.Num().IsInt64() && !v.OverflowInt(n.Num().Int64())
	case v.CanUint():
		v.SetUint(n.Num().Uint64())
		return n.Num().IsUint64() && !v.OverflowUint(n.Num().Uint64())
	}
	return n.Num().IsInt64() && s.decodeAsField(n.Num().Int64(), v)
}

// readsText reports whether v receives the sum through UnmarshalText. An integer type with its own text, such as cents
// that are written as "9.50", receives a sum of integers as its plain value.
func (s *Sum) readsText(v reflect.Value) bool {
	return hasTextByAddress(v.Type()) && (s.codec.SQL == "numeric" || !v.CanInt() && !v.CanUint())
}

// decodeAsField stores number in v through the methods Scan and Value of the field's type, and checks that they keep it.
func (s *Sum) decodeAsField(number any, v reflect.Value) bool {
	methods, ok := v.Addr().Interface().(sqlValue)
	if !ok || methods.Scan(number) != nil {
		return false
	}
	back, err := methods.Value()
	return err == nil && back == number
}

// decodeExactly stores text, whose value is n, in v. It reads v back, because some decimal types round without an error.
func decodeExactly(text string, n *big.Rat, v reflect.Value) bool {
	if v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text)) != nil {
		return false
	}
	written, err := v.Addr().Interface().(encoding.TextMarshaler).MarshalText()
	back, ok := new(big.Rat).SetString(string(written))
	return err == nil && ok && back.Cmp(n) == 0
}
