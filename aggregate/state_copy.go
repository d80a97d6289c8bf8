package aggregate

import (
	"fmt"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

// stateCopier makes private copies of aggregate state. Neither a caller nor an Evolve that modifies maps in place can
// change a copy. It is safe for concurrent use.
//
// A plain state, which has no maps, slices or pointers, is copied by assignment. Other states are frozen if
// that gives the same result as the codec. The rest are encoded, and the copy is verified to decode exactly.
type stateCopier[S any] struct {
	plain      bool
	hasStrings bool               // the state is plain and contains strings, so its size depends on the value
	freezer    *roundtrip.Freezer // nil if states must be encoded
	maxFrozen  int                // the size above which a state is encoded, which usually takes less memory
	codec      eventstore.Codec
	verifier   roundtrip.Verifier
}

func newEncodingCopier[S any](codec eventstore.Codec) *stateCopier[S] {
	return &stateCopier[S]{codec: codec, verifier: verifierFor[S](codec)}
}

// newStateCopier returns a copier for S, or an error with a remedy if states of that type cannot be copied.
func newStateCopier[S any]() (*stateCopier[S], error) {
	if hasStrings, plain := inspectType(reflect.TypeFor[S]()); plain {
		return &stateCopier[S]{plain: true, hasStrings: hasStrings}, nil
	}
	if err := checkState[S](eventstore.Msgpack); err != nil {
		return nil, err
	}
	c := newEncodingCopier[S](eventstore.Msgpack)
	c.freezer, c.maxFrozen = roundtrip.NewFreezer(reflect.TypeFor[S](), c.verifier), math.MaxInt
	return c, nil
}

// stateCopy is an immutable copy of a state. It is safe for concurrent use.
type stateCopy[S any] struct {
	copier *stateCopier[S]
	plain  S
	frozen *roundtrip.Frozen
	data   []byte
	tail   *tail[S] // the events after frozen or data, or nil
}

// copy returns a copy of state. It fails if the copy would not be exact.
func (c *stateCopier[S]) copy(state S) (copied stateCopy[S], err error) {
	if c.plain {
		return stateCopy[S]{copier: c, plain: state}, nil
	}
	if frozen := c.freezer.Freeze(&state); frozen != nil && frozen.Size() <= c.maxFrozen {
		return stateCopy[S]{copier: c, frozen: frozen}, nil
	}
	defer recoverAs(&err, "encode the state")
	data, err := c.codec.Marshal(&state)
	if err != nil {
		return copied, err
	}
	copied = stateCopy[S]{copier: c, data: data}
	return copied, c.verifier.Verify(&state, func() (any, error) {
		restored, err := copied.restore()
		return &restored, err
	})
}

// restore returns a new state that the caller may modify.
func (c stateCopy[S]) restore() (state S, err error) {
	if c.copier.plain {
		return c.plain, nil
	}
	defer recoverAs(&err, "decode the state")
	if c.frozen != nil {
		c.frozen.Thaw(&state)
	} else {
		err = c.copier.codec.Unmarshal(c.data, &state)
	}
	if err != nil || c.tail == nil {
		return state, err
	}
	return c.tail.fold(state, c.tail.events)
}

// size estimates the memory that the copy uses, in bytes.
func (c stateCopy[S]) size() int {
	n := int(unsafe.Sizeof(c)) + cap(c.data)
	if c.frozen != nil {
		n += c.frozen.Size()
	}
	if c.tail != nil {
		n += c.tail.bytes
	}
	if c.copier.hasStrings {
		n += stringBytes(reflect.ValueOf(&c.plain).Elem())
	}
	return n
}

// recoverAs converts a panic in user code, such as a marshal method, into an error. It must be deferred directly.
func recoverAs(err *error, operation string) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%s: panic: %v", operation, p)
	}
}

var timeType = reflect.TypeFor[time.Time]()

// inspectType reports whether t is plain, which means that assignment makes an independent copy. For a plain type it
// also reports whether t contains strings.
func inspectType(t reflect.Type) (hasStrings, plain bool) {
	if t == timeType {
		return false, true // its location never changes
	}
	switch t.Kind() {
	case reflect.String:
		return true, true
	case reflect.Array:
		return inspectType(t.Elem())
	case reflect.Struct:
		for i := range t.NumField() {
			fieldHasStrings, ok := inspectType(t.Field(i).Type)
			if !ok {
				return false, false
			}
			hasStrings = hasStrings || fieldHasStrings
		}
		return hasStrings, true
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Interface, reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Invalid:
		return false, false
	default:
		return false, true
	}
}

// stringBytes returns the total length of the strings in a plain value.
func stringBytes(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.String:
		return v.Len()
	case reflect.Array:
		for i := range v.Len() {
			n += stringBytes(v.Index(i))
		}
	case reflect.Struct:
		if v.Type() == timeType {
			return 0
		}
		for i := range v.NumField() {
			n += stringBytes(v.Field(i))
		}
	}
	return n
}
