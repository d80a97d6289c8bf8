package wire

import (
	"cmp"
	"encoding"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// literalOf formats the value at pointer as text that PostgreSQL can parse. The text does not depend on session
// settings such as TimeZone or DateStyle.
func literalOf(pointer any) string {
	switch v := pointer.(type) {
	case *int64:
		return strconv.FormatInt(*v, 10)
	case *bool:
		return strconv.FormatBool(*v)
	case *float64:
		return strconv.FormatFloat(*v, 'g', -1, 64)
	case *[]byte:
		return `\x` + hex.EncodeToString(*v)
	case *time.Time:
		year, era := v.UTC().Year(), ""
		if year < 1 {
			year, era = 1-year, " BC"
		}
		return fmt.Sprintf("%04d-%s+00%s", year, v.UTC().Format("01-02 15:04:05.999999"), era)
	}
	return *pointer.(*string)
}

func (c *column[T]) LiteralAt(row int) (string, bool) { return literalOf(&c.all[row]), !c.nulls[row] }

func (s *scanned[T]) Literal() *string {
	if s.value == nil {
		return nil
	}
	return new(literalOf(s.value))
}

var copyEscapes = strings.NewReplacer(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`)

// CopyText encodes rows in the text format of COPY. Unlike the binary format, it does not require the exact column
// types.
func CopyText(columns []Column, rows int) (data []byte) {
	for row := range rows {
		for _, c := range columns {
			if text, ok := c.LiteralAt(row); ok {
				data = append(data, copyEscapes.Replace(text)...)
			} else {
				data = append(data, `\N`...)
			}
			data = append(data, '\t')
		}
		data[len(data)-1] = '\n'
	}
	return data
}

// Literal converts a value from a query to t, the Go type of the column, and normalizes it like a stored value. It
// returns the value as text that PostgreSQL can parse, or nil for NULL. o is the order in which the value will be
// compared.
func (w *Codec) Literal(t reflect.Type, o Order, value any) (*string, error) {
	text, err := w.literal(t, o, value)
	if err != nil {
		return nil, fmt.Errorf("pass a valid %s: %w", t, Problem(err))
	}
	return text, nil
}

func (w *Codec) literal(t reflect.Type, o Order, value any) (*string, error) {
	from, to := reflect.Indirect(reflect.ValueOf(value)), reflect.New(t).Elem()
	if !from.IsValid() {
		return nil, nil
	}
	if from.Kind() == reflect.String && isHugeNumberText(t, from.String()) {
		return nil, errHuge
	}
	if err := w.convert(from, to); err != nil {
		return nil, err
	}
	text, err := w.encodeLiteral(to, o)
	if err != nil || text == nil {
		return nil, err
	}
	if stored, ok := w.normalized(to, *text); ok {
		return w.encodeLiteral(stored, o)
	}
	return text, nil
}

func (w *Codec) encodeLiteral(v reflect.Value, o Order) (*string, error) {
	if err := CheckSize(v); err != nil {
		return nil, err
	}
	if w.IsDocument() && isPlainWrapper(v.Type()) && !v.Field(1).Bool() {
		return nil, nil
	}
	data := w.NewColumn(1)
	if err := data.Add(v); err != nil {
		return nil, err
	}
	text, ok := data.LiteralAt(0)
	if !ok {
		return nil, nil
	}
	if w.IsDocument() {
		if err := checkDepth(text); err != nil {
			return nil, err
		}
	}
	return &text, cmp.Or(checkLiteral(w.SQL, text), o.checkCast(text))
}

// normalized returns the value that a row holds after a fold has returned v, whose literal is text. It reports false if
// storing changes no value of the type, or if no row can hold v. Such a value can still be a bound.
func (w *Codec) normalized(v reflect.Value, text string) (reflect.Value, bool) {
	if w.IsDocument() { // NormalizeDocument would change the caller's maps and slices
		return w.valueOf(v.Type(), text)
	}
	return v, w.Normalize != nil && succeeds(func() bool { return w.Normalize(v) == nil })
}

func (w *Codec) convert(from, to reflect.Value) error {
	parser, parses := to.Addr().Interface().(encoding.TextUnmarshaler)
	number := func(v reflect.Value) bool { return v.CanInt() || v.CanUint() || v.CanFloat() }
	negative := func(v reflect.Value) bool { return v.CanInt() && v.Int() < 0 || v.CanFloat() && v.Float() < 0 }
	switch {
	case parses && from.Type() == reflect.TypeFor[string]():
		return parser.UnmarshalText([]byte(from.String()))
	case from.Kind() == to.Kind() && from.CanConvert(to.Type()), number(from) && to.CanFloat():
		to.Set(from.Convert(to.Type()))
	case number(from) && number(to):
		if to.Set(from.Convert(to.Type())); !to.Convert(from.Type()).Equal(from) || negative(from) != negative(to) {
			return errors.New("the number does not fit")
		}
	case isNullWrapper(to.Type()):
		to.Field(1).SetBool(true)
		return w.convert(from, to.Field(0))
	case parses && number(from) && w.SQL == "numeric":
		if from.CanFloat() {
			return parser.UnmarshalText(strconv.AppendFloat(nil, from.Float(), 'f', -1, from.Type().Bits()))
		}
		return parser.UnmarshalText(fmt.Appendf(nil, "%d", from.Interface()))
	case from.Kind() == reflect.Slice:
		return fmt.Errorf("got %s; to match any of its values, pass projection.In(values...)", from.Type())
	default:
		return fmt.Errorf("got %s", from.Type())
	}
	return nil
}

// isNullWrapper reports whether t has the layout of sql.Null: a value, then Valid.
func isNullWrapper(t reflect.Type) bool { return hasValidField(t) && t.NumField() == 2 }
