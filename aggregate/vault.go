package aggregate

import (
	"fmt"
	"reflect"
	"time"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

// stateCopier keeps states aside so that nobody can change them: neither a caller who was given the state, nor an Evolve
// that changes maps in place. It is safe for concurrent use; it holds nothing itself.
//
// States of plain fields are kept by assignment. Others are kept encoded, if the codec is sure to bring back all of it.
type stateCopier[S any] struct {
	plain      bool
	hasStrings bool // a plain state with strings, whose size depends on the value
	codec      eventstore.Codec
	verifier   roundtrip.Verifier
}

func newEncodingCopier[S any](codec eventstore.Codec) *stateCopier[S] {
	return &stateCopier[S]{codec: codec, verifier: verifierFor[S](codec)}
}

// newStateCopier returns an error, with a remedy, when states of the type cannot be kept.
func newStateCopier[S any]() (*stateCopier[S], error) {
	t := reflect.TypeFor[S]()
	if hasStrings, plain := inspectType(t); plain {
		return &stateCopier[S]{plain: true, hasStrings: hasStrings}, nil
	}
	c := newEncodingCopier[S](eventstore.Msgpack)
	if err := checkState[S](c.codec); err != nil {
		return nil, err
	}
	return c, nil
}

// stateCopy is a state in a vault. It never changes and may be opened by several goroutines at once.
type stateCopy[S any] struct {
	copier *stateCopier[S]
	plain  S
	data   []byte
}

// keep returns the state as it is now. The state remains the caller's. It fails when the copy would not be exact.
func (c *stateCopier[S]) copy(state S) (copied stateCopy[S], err error) {
	if c.plain {
		return stateCopy[S]{copier: c, plain: state}, nil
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

// open returns a state of the caller's own.
func (copied stateCopy[S]) restore() (state S, err error) {
	if copied.copier.plain {
		return copied.plain, nil
	}
	defer recoverAs(&err, "decode the state")
	err = copied.copier.codec.Unmarshal(copied.data, &state)
	return state, err
}

// size returns the bytes of memory that the state takes, about.
func (copied stateCopy[S]) size() int {
	n := int(unsafe.Sizeof(copied)) + cap(copied.data)
	if copied.copier.hasStrings {
		n += stringBytes(reflect.ValueOf(&copied.plain).Elem())
	}
	return n
}

// recoverAs turns a panic of a marshaller of the user's into an error.
func recoverAs(err *error, operation string) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%s: panic: %v", operation, p)
	}
}

var timeType = reflect.TypeFor[time.Time]()

// inspectType reports whether an assignment copies all of a value that could change, and whether there are strings in it.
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

// stringBytes returns the length of all strings in a plain value.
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
