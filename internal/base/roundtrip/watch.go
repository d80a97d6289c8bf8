package roundtrip

import (
	"bytes"
	"reflect"
	"slices"
	"unsafe"
)

// maxBlocks is the most memory blocks that one Watch records. The limit also stops the walk of a cyclic value.
const maxBlocks = 256

// Watch detects changes to a value by comparing its memory with a saved copy, which is far faster than encoding the
// value. It may report a change where there is none, but never misses a change. The zero Watch reports every value as
// changed. All values passed to it must be addressable.
type Watch struct {
	// saved is the memory of a copy of the value. The copy is allocated with the value's type and not as bytes, so the
	// garbage collector sees its pointers and does not free the objects that they point to. Their addresses therefore
	// cannot be reused, and an equal pointer always means the same object.
	saved    []byte
	blocks   []block
	complete bool // blocks cover all memory that the value refers to
}

// block is a piece of memory that the watched value refers to, and a saved copy of that memory.
type block struct{ live, saved []byte }

// WatchShallow returns a Watch that records v, but not the memory that v refers to.
func WatchShallow(v reflect.Value) Watch { return Watch{saved: memoryOf(Copy(v))} }

// WatchDeep returns a Watch that records v and the memory that v refers to.
func WatchDeep(v reflect.Value) Watch {
	w := WatchShallow(v)
	w.complete = w.follow(v)
	return w
}

// Same reports whether v is a shallow copy of the recorded value.
func (w *Watch) Same(v reflect.Value) bool {
	return w.saved != nil && bytes.Equal(w.saved, unsafe.Slice(pointer[byte](v), len(w.saved)))
}

// Unchanged reports whether v and the memory that it refers to have not changed since [WatchDeep] was called.
func (w *Watch) Unchanged(v reflect.Value) bool {
	return w.complete && w.Same(v) && !slices.ContainsFunc(w.blocks, func(b block) bool { return !bytes.Equal(b.live, b.saved) })
}

func (w *Watch) follow(v reflect.Value) bool {
	ok := len(w.blocks) <= maxBlocks
	if !ok || isScalar(v.Kind()) || Immutable(v.Type()) {
		return ok
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := 0; ok && i < v.NumField(); i++ {
			ok = w.follow(field(v, i))
		}
	case reflect.Pointer:
		if !v.IsNil() && v.Type().Elem() != locationType {
			w.blocks = append(w.blocks, block{memoryOf(v.Elem()), memoryOf(Copy(v.Elem()))})
			ok = w.follow(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice && v.Len() > 0 {
			saved := reflect.AppendSlice(reflect.Zero(v.Type()), v)
			size := uintptr(v.Len()) * v.Type().Elem().Size()
			w.blocks = append(w.blocks, block{unsafe.Slice((*byte)(v.UnsafePointer()), size), unsafe.Slice((*byte)(saved.UnsafePointer()), size)})
		}
		for i := 0; ok && i < v.Len() && !isScalar(v.Type().Elem().Kind()); i++ {
			ok = w.follow(v.Index(i))
		}
	default:
		ok = v.IsNil()
	}
	return ok
}

func memoryOf(v reflect.Value) []byte { return unsafe.Slice(pointer[byte](v), v.Type().Size()) }
