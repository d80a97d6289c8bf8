package wire

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// List describes a column that holds a JSON array.
type List struct {
	// Equality is the expression that compares two elements. It is zero unless equal values can be stored differently, such
	// as one time in two zones.
	Equality Order
	codec    *Codec
	element  reflect.Type
}

// List returns the list in a column that holds values of type t, or an error with a remedy if it has none.
func (w *Codec) List(t reflect.Type) (List, error) {
	marshals := func(t reflect.Type) bool { return roundtrip.Has(t, roundtrip.WriteJSON) }
	isList := t.Kind() == reflect.Slice || t.Kind() == reflect.Array
	isBytes := t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && !marshals(t.Elem()) // JSON has them as a string
	if !w.IsDocument() || !isList || isBytes || marshals(t) {
		return List{}, fmt.Errorf("%s is not stored as a list: use a slice or array without marshal methods of its own, and not of bytes", t)
	}
	l := List{codec: w, element: t.Elem()}
	if order, err := documentOrder(l.valueType()); err == nil && order.NeededForEquality {
		l.Equality = order
	}
	return l, nil
}

func (l List) valueType() reflect.Type {
	if l.element.Kind() == reflect.Pointer {
		return l.element.Elem()
	}
	return l.element
}

// Literal is like [Codec.Literal] for one element. It returns a JSON array that has only that element.
func (l List) Literal(value any) (string, error) {
	list := reflect.MakeSlice(reflect.SliceOf(l.element), 1, 1)
	var text *string
	err := l.set(list.Index(0), reflect.Indirect(reflect.ValueOf(value)))
	if err == nil {
		text, err = l.codec.literal(list.Type(), Order{}, list.Interface())
	}
	if err == nil && len(*text) > MaxValueBytes {
		err = fmt.Errorf("the element has more than %d bytes as JSON", MaxValueBytes)
	}
	if err != nil {
		return "", fmt.Errorf("pass one valid %s to Contains: %w", l.element, Problem(err))
	}
	return *text, nil
}

// set converts a value from a query to the zero element to.
func (l List) set(to, from reflect.Value) error {
	t := l.valueType()
	switch {
	case !from.IsValid() && (to.Kind() == reflect.Pointer || to.Kind() == reflect.Interface || isNullWrapper(t)):
		return nil
	case !from.IsValid():
		return errors.New("got nil")
	case from.Kind() == reflect.Slice && !from.CanConvert(t):
		return fmt.Errorf("got %s", from.Type())
	case from.Kind() == reflect.String && CheckText(from.String()) != nil: // JSON would replace its invalid bytes
		return CheckText(from.String())
	case from.Kind() == reflect.String && isHugeNumberText(t, from.String()):
		return errHuge
	case to.Kind() == reflect.Pointer:
		to.Set(reflect.New(t))
		to = to.Elem()
	}
	if from.Type().AssignableTo(t) {
		to.Set(from)
		return nil
	}
	scalar, _ := For(t, "", "") // the zero Codec also converts
	return scalar.convert(from, to)
}
