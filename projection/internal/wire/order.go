package wire

import (
	"fmt"
	"reflect"
)

// Order is an SQL expression that sorts a column's values as Go would. The zero value sorts by the column itself.
type Order struct {
	expression func(column string) string
	// Safe is set if the expression is immutable and never fails, so that it can be indexed.
	Safe bool
	// Loose is set if equal values can be stored differently, so that equality needs the expression too.
	Loose bool
	// Ties is set if different values can be equal in the expression, so that a total order needs the column too.
	Ties bool
	// Collates is set if the expression only selects byte order, which a key column already has.
	Collates bool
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

// Order returns the order of t, the type that w stores. The error says why SQL cannot sort it, and ends with a remedy.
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

// IsNull returns the condition that a column of type t holds no value.
func (w *Codec) IsNull(t reflect.Type, column string) string {
	if w.IsDocument() {
		return documentText(t, column) + " IS NULL"
	}
	return column + " IS NULL"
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
		// In an array, NULL sorts last and equals NULL.
		expression: func(column string) string {
			return fmt.Sprintf("CASE WHEN %s IS NOT NULL THEN ARRAY[%s] END", column, o.Of(documentText(t, column)+"::"+inner.SQL))
		},
		Safe:  o.expression == nil && inner.SQL != "timestamptz" && !writesJSON(t) && !writesJSON(value),
		Loose: o.Loose || inner.SQL == "timestamptz" || inner.SQL == "numeric",
		Ties:  o.Ties,
	}, nil
}

// documentText returns the text of a document's value. It is NULL for the null value of t.
func documentText(t reflect.Type, column string) string {
	if isPlainWrapper(t) {
		return fmt.Sprintf("(CASE WHEN %[1]s -> 'Valid' = 'true' THEN %[1]s ->> '%[2]s' END)", column, t.Field(0).Name)
	}
	return "(" + column + " #>> '{}')"
}

// isPlainWrapper reports whether t is like sql.Null, and its document has the names of its fields.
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

func writesJSON(t reflect.Type) bool { return reflect.PointerTo(t).Implements(jsonMarshalerType) }

// isUnordered reports whether t is a collection that has no order in Go, so that any stable order serves.
func isUnordered(t reflect.Type) bool {
	collection := t.Kind() == reflect.Map || t.Kind() == reflect.Slice && !IsScalar(t.Elem())
	return collection && !hasOrderMethod(t)
}

func hasOrderMethod(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	_, compare := p.MethodByName("Compare")
	_, cmp := p.MethodByName("Cmp")
	_, less := p.MethodByName("Less")
	_, before := p.MethodByName("Before")
	return compare || cmp || less || before
}
