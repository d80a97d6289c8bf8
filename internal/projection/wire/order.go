package wire

import (
	"fmt"
	"math"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// Order is an SQL expression that sorts a column's values as Go would. The zero value sorts by the column itself.
type Order struct {
	expression func(column string) string
	cast       string // the type to which expression casts the whole text, if it does
	// Indexable is true if the expression is immutable and never fails, so that PostgreSQL can index it.
	Indexable bool
	// NeededForEquality is true if equal values can be stored differently, such as "9" and "9.0". A test for equality
	// must then use the expression too.
	NeededForEquality bool
	// HasTies is true if the expression can give the same result for different values. A total order must then also
	// sort by the column itself.
	HasTies bool
	// OnlyCollates is true if the expression only adds COLLATE "C". Key columns already have that collation.
	OnlyCollates bool
}

// Of returns the expression that sorts a column or parameter. The expression is NULL only if its input is.
func (o Order) Of(column string) string {
	if o.expression == nil {
		return column
	}
	return "(" + o.expression(column) + ")"
}

func castTo(sqlType string) func(string) string {
	return func(column string) string { return column + "::" + sqlType }
}

// Order returns how to sort a column that holds values of type t. If SQL cannot sort them, the error gives the reason
// and a remedy.
func (w *Codec) Order(t reflect.Type) (Order, error) {
	switch {
	case w.IsDocument():
		return documentOrder(t)
	case w.SQL == "bytea" && t.Kind() != reflect.Slice && t.Kind() != reflect.Array:
		return Order{}, fmt.Errorf("%s is stored as bytes: sort by another field that holds a number, a time or a string", t)
	case w.SQL != "text" || w.sortsAsText:
		return Order{}, nil
	}
	if o, ok := w.textOrder(t); ok {
		return o, nil
	}
	return Order{}, fmt.Errorf(`%s is stored as text: sort by another field that holds a number, a time or a string, `+
		`or add the tag db:",text" to sort by that text`, t)
}

// LacksOrder reports whether the values of t have an order in Go that their stored text lacks, and no tag says how the
// column sorts. No program can have meant to sort a number with a Cmp method by its text, so that needs no tag.
func (w *Codec) LacksOrder(t reflect.Type) bool {
	if w.SQL != "text" || w.unsorted || IsNumber(t) || !hasOrder(t) {
		return false
	}
	_, err := w.Order(t)
	return err != nil
}

func hasOrder(t reflect.Type) bool {
	zero := reflect.Zero(t)
	return zero.CanInt() || zero.CanUint() || zero.CanFloat() || hasOrderMethod(t)
}

// IsNull returns the condition that a column of type t holds no value.
func (w *Codec) IsNull(t reflect.Type, column string) string {
	if w.IsDocument() {
		return documentText(t, column) + " IS NULL"
	}
	return column + " IS NULL"
}

// TextOf returns an SQL expression for the text in a column of type t. ok is false if the column holds no text.
func (w *Codec) TextOf(t reflect.Type, column string) (expression string, ok bool) {
	if !w.IsDocument() {
		return column, w.SQL == "text"
	}
	_, err := documentOrder(t)
	return documentText(t, column), err == nil && hasValidField(t) && t.Field(0).Type.Kind() == reflect.String
}

// documentOrder returns the order of a jsonb document that holds a single value.
func documentOrder(t reflect.Type) (Order, error) {
	refusal := fmt.Errorf("%s is stored as jsonb: sort by another field that holds a number, a time or a string", t)
	value := t
	if hasValidField(t) {
		if value = t.Field(0).Type; value.Kind() == reflect.Pointer {
			value = value.Elem()
		}
		if !writesJSON(t) && !isPlainWrapper(t) {
			return Order{}, refusal
		}
		if value.ConvertibleTo(uuidType) && writesJSON(t) { // as in pgtype.UUID
			value = uuidType
		}
	}
	inner, err := For(value, "", "")
	if err != nil || inner.IsDocument() || inner.SQL == "bytea" {
		if value == t && isUnordered(t) {
			return Order{}, nil
		}
		return Order{}, refusal
	}
	o, err := inner.Order(value)
	if err != nil {
		return Order{}, refusal
	}
	return Order{
		// Wrap the value in an array, so that a JSON null sorts last but still compares equal to another JSON null.
		expression: func(column string) string {
			return fmt.Sprintf("CASE WHEN %s IS NOT NULL THEN ARRAY[%s] END", column, o.Of(documentText(t, column)+"::"+inner.SQL))
		},
		Indexable:         o.expression == nil && inner.SQL != "timestamptz" && !writesJSON(t) && !writesJSON(value),
		NeededForEquality: o.NeededForEquality || inner.SQL == "timestamptz" || inner.SQL == "numeric",
		HasTies:           o.HasTies,
	}, nil
}

// documentText returns an SQL expression for the single value in a jsonb column, as text. The expression is NULL for
// the null value of t.
func documentText(t reflect.Type, column string) string {
	if isPlainWrapper(t) {
		return fmt.Sprintf("(CASE WHEN %[1]s -> 'Valid' = 'true' THEN %[1]s ->> '%[2]s' END)", column, t.Field(0).Name)
	}
	return "(" + column + " #>> '{}')"
}

// isPlainWrapper reports whether t is like sql.Null and is encoded as a JSON object whose keys are the Go field names.
func isPlainWrapper(t reflect.Type) bool {
	return isNullWrapper(t) && !t.Field(0).Anonymous && !writesJSON(t) && t.Field(0).Tag.Get("json")+t.Field(1).Tag.Get("json") == ""
}

// hasValidField reports whether t starts with a value and ends with the field Valid, as the types of sql and pgtype do.
func hasValidField(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t.NumField() < 2 {
		return false
	}
	last := t.Field(t.NumField() - 1)
	return t.Field(0).IsExported() && last.Name == "Valid" && last.Type.Kind() == reflect.Bool
}

func writesJSON(t reflect.Type) bool { return roundtrip.Has(t, roundtrip.WriteJSONValue) }

// isUnordered reports whether t is a map or list that has no order in Go. Any stable SQL order is correct for such a
// type.
func isUnordered(t reflect.Type) bool {
	collection := t.Kind() == reflect.Map || t.Kind() == reflect.Slice && !IsScalar(t.Elem())
	return collection && !hasOrderMethod(t)
}

// IsNumber reports whether t has the method Cmp, as the types of math/big and of decimal packages do.
func IsNumber(t reflect.Type) bool {
	_, found := reflect.PointerTo(t).MethodByName("Cmp")
	return found
}

func hasOrderMethod(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	_, compare := p.MethodByName("Compare")
	_, cmp := p.MethodByName("Cmp")
	_, less := p.MethodByName("Less")
	_, before := p.MethodByName("Before")
	return compare || cmp || less || before
}

// Reflection cannot tell whether the output of a type's MarshalText sorts like its values. The functions below find out
// by encoding and decoding sample values.

// textOrder returns the order of a text column, or false if no expression sorts the texts like their values.
func (w *Codec) textOrder(t reflect.Type) (Order, bool) {
	zero := reflect.Zero(t)
	switch {
	case t.Kind() == reflect.String:
		return Order{}, true
	case zero.CanInt() || zero.CanUint() || zero.CanFloat():
		return w.numberOrder(t)
	case t.Kind() == reflect.Bool:
		return byteOrder(w.encodeSamples(zero, reflect.ValueOf(true).Convert(t)))
	case t.Kind() == reflect.Array && t.Len() > 0 && t.Elem().Kind() == reflect.Uint8:
		return byteOrder(w.encodeSamples(byteSamples(t)...))
	case !holdsNumbers(t, map[reflect.Type]bool{}) && !hasOrderMethod(t):
		return Order{}, true
	}
	return w.parsedOrder(t)
}

// numberOrder returns the order of a numeric type that is stored as text. It sorts by the number within the text, as in
// "9.50" or "INV-17". If the texts contain no such number, it sorts by the text itself.
func (w *Codec) numberOrder(t reflect.Type) (Order, bool) {
	var negative, others []reflect.Value
	for _, n := range []int64{
		-math.MaxInt64, -1_000_005, -1000, -100, -11, -9, -1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 16, 20, 32, 50, 64, 99, 100, 101, 255,
		900, 1000, 1005, 10_000, 99_999, 100_000, 123_456_789, 1e12 + 1, math.MaxInt64,
	} {
		switch v := reflect.ValueOf(n).Convert(t); {
		case v.Convert(reflect.TypeFor[int64]()).Int() != n || n < 0 && v.CanUint():
		case n < 0:
			negative = append(negative, v)
		default:
			others = append(others, v)
		}
	}
	below, texts := w.encodeSamples(negative...), w.encodeSamples(others...)
	if len(texts) < 2 {
		return Order{}, false
	}
	notDigit := func(r rune) bool { return r < '0' || r > '9' }
	last := texts[len(texts)-1]
	prefix := len([]rune(last)) - len([]rune(strings.TrimLeftFunc(last, notDigit)))
	suffix := len([]rune(last)) - len([]rune(strings.TrimRightFunc(last, notDigit)))
	digits := func(column string) string {
		if prefix+suffix == 0 {
			return column
		}
		return fmt.Sprintf("substr(%[1]s, %[2]d, greatest(length(%[1]s) - %[3]d, 0))", column, prefix+1, prefix+suffix)
	}
	o := Order{Indexable: true, HasTies: true, expression: func(column string) string { return numberOrNaN(digits(column)) }}
	var previous *big.Rat
	var minusOne []string
	if reflect.Zero(t).CanInt() {
		minusOne = w.encodeSamples(reflect.ValueOf(-1).Convert(t))
	}
	for i, text := range slices.Concat(below, texts) {
		runes := []rune(text)
		n := parseNumber(string(runes[min(prefix, len(runes)):max(len(runes)-suffix, min(prefix, len(runes)))]))
		if n == nil && o.Indexable && slices.Contains(minusOne, text) { // -1 is written as a word, such as "unlimited"
			const belowZero = "-1e-99"
			others, literal := o.expression, strings.NewReplacer(`\`, `\\`, "'", "''").Replace(text)
			n, o.expression = parseNumber(belowZero), func(column string) string {
				return fmt.Sprintf("CASE WHEN %s = E'%s' THEN %s ELSE %s END", column, literal, belowZero, others(column))
			}
		}
		switch {
		case n == nil && i < len(below): // a negative sample has no number; assume that none is stored, or the query fails
			o = Order{expression: func(column string) string { return digits(column) + "::numeric" }}
		case n == nil || previous != nil && previous.Cmp(n) >= 0:
			return byteOrder(slices.Concat(below, texts))
		default:
			previous = n
		}
	}
	return o, true
}

// numberOrNaN returns an SQL expression that converts text to a number. A text that is not a number, such as "n/a",
// becomes NaN and sorts last. The expression must never fail, because the samples cannot cover every text of a type.
func numberOrNaN(text string) string {
	return fmt.Sprintf("CASE WHEN length(%[1]s) > 400 OR %[1]s !~ '%[2]s' THEN 'NaN' ELSE %[1]s::numeric END", text,
		"^[-+]?(([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]{1,3})?|[iI]nf(inity)?)$")
}

// byteOrder returns the order that sorts a column by its text. texts are the encodings of sample values in ascending
// order. It reports false if the texts are not ascending too.
func byteOrder(texts []string) (Order, bool) {
	ok := len(texts) > 1 && slices.IsSorted(texts)
	if all := strings.Join(texts, ""); strings.ContainsFunc(all, unicode.IsLower) && strings.ContainsFunc(all, unicode.IsUpper) {
		return Order{Indexable: true, OnlyCollates: true, expression: func(column string) string { return column + ` COLLATE "C"` }}, ok
	}
	return Order{}, ok
}

// byteSamples returns ascending byte arrays.
func byteSamples(t reflect.Type) (samples []reflect.Value) {
	for _, i := range slices.Compact([]int{t.Len() - 1, 0}) {
		for _, b := range []uint64{1, 9, 10, 16, 40, 100, 120, 220, 255} {
			v := reflect.New(t).Elem()
			v.Index(i).SetUint(b)
			samples = append(samples, v)
		}
	}
	return samples
}

// parsedOrder finds the order of a type by passing sample texts to its decoder. The samples that it accepts show
// whether it holds a number, a time, a date or a UUID.
func (w *Codec) parsedOrder(t reflect.Type) (Order, bool) {
	rewrite := func(text string) (string, bool) {
		if v, ok := w.valueOf(t, text); ok {
			return w.textOf(v)
		}
		return "", false
	}
	unchanged := func(text string) bool { got, _ := rewrite(text); return got == text }
	if unchanged("any text") {
		return Order{}, false
	}
	if got, ok := rewrite("2020-01-02T03:04:05.5+01:00"); ok {
		if _, err := time.Parse(time.RFC3339, got); err == nil {
			return Order{expression: castTo("timestamptz"), cast: "timestamptz", NeededForEquality: true}, true
		}
	}
	if slices.ContainsFunc([]string{"2020-01-02", "2020-01", "03:04:05", "2020-01-02T03:04:05", uuid.Max.String()}, unchanged) {
		return Order{}, true
	}
	spellings := map[string]bool{} // the different ways in which the type writes the number 9
	for _, text := range []string{"9", "9.0", "9.00", "1.05", "0.50", "-3", "1000000", "1000000.25"} {
		got, ok := rewrite(text)
		if !ok {
			continue
		}
		if n := parseNumber(got); n == nil || n.Cmp(parseNumber(text)) != 0 {
			return Order{}, false
		}
		if text[0] == '9' {
			spellings[got] = true
		}
	}
	return Order{expression: castTo("numeric"), cast: "numeric", NeededForEquality: len(spellings) > 1}, len(spellings) > 0
}

var numberForm = regexp.MustCompile(`^[-+]?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]{1,3})?$`)

// parseNumber parses a decimal number that PostgreSQL's numeric type accepts. It returns nil for any other text.
func parseNumber(text string) *big.Rat {
	if !numberForm.MatchString(text) {
		return nil
	}
	n, _ := new(big.Rat).SetString(text)
	return n
}

// encodeSamples encodes values as text. It omits those that do not decode to the same value again.
func (w *Codec) encodeSamples(values ...reflect.Value) (texts []string) {
	for _, v := range values {
		if text, ok := w.textOf(v); ok {
			if back, ok := w.valueOf(v.Type(), text); ok && back.Equal(v) {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

func (w *Codec) textOf(v reflect.Value) (text string, ok bool) {
	addressable, column := reflect.New(v.Type()).Elem(), w.NewColumn(1)
	if addressable.Set(v); !succeeds(func() bool { return column.Add(addressable) == nil }) {
		return "", false
	}
	return column.LiteralAt(0)
}

func (w *Codec) valueOf(t reflect.Type, text string) (reflect.Value, bool) {
	v, cell := reflect.New(t).Elem(), w.NewCell()
	*cell.Target().(**string) = &text
	return v, succeeds(func() bool { return cell.Store(v) == nil })
}

// holdsNumbers reports whether t can contain more than strings and bools.
func holdsNumbers(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.String, reflect.Bool:
		return false
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return holdsNumbers(t.Elem(), seen)
	case reflect.Struct:
		return slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool { return holdsNumbers(f.Type, seen) })
	}
	return true
}
