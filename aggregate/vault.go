package aggregate

import (
	"fmt"
	"reflect"
	"time"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
)

// vault keeps states aside so that nobody can change them: neither a caller who was given the state, nor an Evolve
// that changes maps in place. It is safe for concurrent use; it holds nothing itself.
//
// States of plain fields are kept by assignment. Others are kept encoded, if the codec is sure to bring back all of it.
type vault[S any] struct {
	plain    bool
	texts    bool // a plain state with strings, whose size depends on the value
	codec    eventstore.Codec
	verifier roundtrip.Verifier
}

func encodingVault[S any](codec eventstore.Codec) *vault[S] {
	return &vault[S]{codec: codec, verifier: verifierFor[S](codec)}
}

// newVault returns an error, with a remedy, when states of the type cannot be kept.
func newVault[S any]() (*vault[S], error) {
	t := reflect.TypeFor[S]()
	if texts, plain := plainType(t); plain {
		return &vault[S]{plain: true, texts: texts}, nil
	}
	v := encodingVault[S](eventstore.Msgpack)
	if err := checkState[S](v.codec); err != nil {
		return nil, err
	}
	return v, nil
}

// kept is a state in a vault. It never changes and may be opened by several goroutines at once.
type kept[S any] struct {
	vault *vault[S]
	plain S
	data  []byte
}

// keep returns the state as it is now. The state remains the caller's. It fails when the copy would not be exact.
func (v *vault[S]) keep(state S) (k kept[S], err error) {
	if v.plain {
		return kept[S]{vault: v, plain: state}, nil
	}
	defer recoverAs(&err, "encode the state")
	data, err := v.codec.Marshal(&state)
	if err != nil {
		return k, err
	}
	k = kept[S]{vault: v, data: data}
	return k, v.verifier.Verify(&state, func() (any, error) {
		back, err := k.open()
		return &back, err
	})
}

// open returns a state of the caller's own.
func (k kept[S]) open() (state S, err error) {
	if k.vault.plain {
		return k.plain, nil
	}
	defer recoverAs(&err, "decode the state")
	err = k.vault.codec.Unmarshal(k.data, &state)
	return state, err
}

// size returns the bytes of memory that the state takes, about.
func (k kept[S]) size() int {
	n := int(unsafe.Sizeof(k)) + cap(k.data)
	if k.vault.texts {
		n += textBytes(reflect.ValueOf(&k.plain).Elem())
	}
	return n
}

// recoverAs turns a panic of a marshaller of the user's into an error.
func recoverAs(err *error, doing string) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%s: panic: %v", doing, p)
	}
}

var timeType = reflect.TypeFor[time.Time]()

// plainType reports whether an assignment copies all of a value that could change, and whether there are strings in it.
func plainType(t reflect.Type) (texts, plain bool) {
	if t == timeType {
		return false, true // its location never changes
	}
	switch t.Kind() {
	case reflect.String:
		return true, true
	case reflect.Array:
		return plainType(t.Elem())
	case reflect.Struct:
		for i := range t.NumField() {
			text, ok := plainType(t.Field(i).Type)
			if !ok {
				return false, false
			}
			texts = texts || text
		}
		return texts, true
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Interface, reflect.Chan, reflect.Func, reflect.UnsafePointer, reflect.Invalid:
		return false, false
	default:
		return false, true
	}
}

// textBytes returns the length of all strings in a plain value.
func textBytes(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.String:
		return v.Len()
	case reflect.Array:
		for i := range v.Len() {
			n += textBytes(v.Index(i))
		}
	case reflect.Struct:
		if v.Type() == timeType {
			return 0
		}
		for i := range v.NumField() {
			n += textBytes(v.Field(i))
		}
	}
	return n
}
