package aggregate

import (
	"fmt"
	"math"
	"reflect"
	"time"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// stateCopier makes private copies of aggregate state. Neither a caller nor an Evolve that modifies maps in place can
// change a copy. It is safe for concurrent use.
//
// A plain state, which has no maps, slices or pointers, is copied by assignment. One with maps or slices is frozen. A
// state with pointers is copied only if the codec would copy it exactly. It is frozen if its value shows that, and is
// otherwise encoded and verified.
type stateCopier struct {
	state      stateType
	plain      bool
	hasStrings bool               // the state is plain and contains strings, so its size depends on the value
	freezer    *roundtrip.Freezer // nil if states must be encoded
	maxFrozen  int                // the size above which a state is encoded, which usually takes less memory
	codec      eventstore.Codec   // nil if states cannot be encoded
	verifier   roundtrip.Verifier
}

func newEncodingCopier(state stateType, codec eventstore.Codec) *stateCopier {
	return &stateCopier{state: state, codec: codec, verifier: verifierFor(state, codec)}
}

// newStateCopier returns a copier, or an error with a remedy if states of the type cannot be copied.
func newStateCopier(state stateType) (*stateCopier, error) {
	if hasStrings, plain := inspectType(state.goType); plain {
		return &stateCopier{state: state, plain: true, hasStrings: hasStrings}, nil
	}
	freezer, unfreezable := roundtrip.NewFreezer(state.goType)
	if checkState(state, eventstore.Msgpack) != nil {
		if unfreezable != nil {
			return nil, fmt.Errorf("state %s: %w", state.goType, unfreezable)
		}
		return &stateCopier{state: state, freezer: freezer}, nil
	}
	c := newEncodingCopier(state, eventstore.Msgpack)
	c.maxFrozen = math.MaxInt
	c.freezer = freezer
	if unfreezable != nil {
		c.freezer = roundtrip.NewPointerFreezer(state.goType, c.verifier)
	}
	return c, nil
}

// stateCopy is an immutable copy of a state. It is safe for concurrent use.
type stateCopy struct {
	copier      *stateCopier
	plain       stateBox // never handed out, because a fold would change it
	stringBytes int      // of plain
	frozen      *roundtrip.Frozen
	data        []byte
	tail        *tail // the events after frozen or data, or nil
}

// copy returns a copy of state. It fails if the copy would not be exact.
func (c *stateCopier) copy(state stateBox) (stateCopy, error) {
	if c.plain {
		copied := stateCopy{copier: c, plain: c.state.clone(state)}
		if c.hasStrings {
			copied.stringBytes = roundtrip.CompactStrings(reflect.ValueOf(copied.plain.pointer).Elem())
		}
		return copied, nil
	}
	if c.freezer == nil {
		return c.encode(state)
	}
	frozen, err := c.freezer.Freeze(c.state.pointerTo(&state))
	switch {
	case c.codec == nil:
	case err != nil:
		return c.encode(state)
	case frozen.Size() > c.maxFrozen:
		if encoded, err := c.encode(state); err == nil {
			return encoded, nil
		}
	}
	return stateCopy{copier: c, frozen: frozen}, err
}

func (c *stateCopier) encode(state stateBox) (copied stateCopy, err error) {
	defer recoverAs(&err, "encode the state")
	state = c.state.clone(state) // a marshal method may modify its receiver
	data, err := c.codec.Marshal(state.pointer)
	if err != nil {
		return copied, err
	}
	copied = stateCopy{copier: c, data: data}
	return copied, c.verifier.Verify(state.pointer, func() (any, error) {
		restored, err := copied.restore()
		return restored.pointer, err
	})
}

// restore returns a new state that the caller may modify.
func (c stateCopy) restore() (state stateBox, err error) {
	if c.copier.plain {
		return c.copier.state.clone(c.plain), nil
	}
	defer recoverAs(&err, "decode the state")
	pointer := c.copier.state.pointerTo(&state)
	if c.frozen != nil {
		c.frozen.Thaw(pointer)
	} else {
		err = c.copier.codec.Unmarshal(c.data, pointer)
	}
	if err != nil || c.tail == nil {
		return state, err
	}
	return c.tail.fold(state, c.tail.events)
}

// size estimates the memory that the copy uses, in bytes.
func (c stateCopy) size() int {
	n := int(unsafe.Sizeof(c)) + cap(c.data)
	if c.frozen != nil {
		n += c.frozen.Size()
	}
	if c.tail != nil {
		n += c.tail.bytes
	}
	if c.plain.pointer != nil {
		n += int(c.copier.state.goType.Size()) + c.stringBytes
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
