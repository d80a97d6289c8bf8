package roundtrip

import (
	"bytes"
	"reflect"
	"slices"
	"unsafe"
)

// maxBlocks bounds the memory blocks that one Watch follows, which also ends cycles.
const maxBlocks = 256

// Watch detects changes to a value by comparing memory, far faster than encoding it. It can report a change where there
// is none, but misses none. The zero Watch matches no value. All values passed to it must be addressable.
type Watch struct {
	// The saved bytes lie in typed copies. These keep their targets alive, so an equal address is the same object.
	saved    []byte
	blocks   []block
	complete bool // blocks cover all memory that the value refers to
}

type block struct{ live, saved []byte }

// WatchShallow records v without the memory that it refers to.
func WatchShallow(v reflect.Value) Watch { return Watch{saved: memoryOf(Copy(v))} }

// WatchDeep records v and the memory that it refers to.
func WatchDeep(v reflect.Value) Watch {
	w := WatchShallow(v)
	w.complete = w.follow(v)
	return w
}

// Same reports whether v is a shallow copy of the recorded value.
func (w *Watch) Same(v reflect.Value) bool {
	return w.saved != nil && bytes.Equal(w.saved, unsafe.Slice(pointer[byte](v), len(w.saved)))
}

// Unchanged reports whether v and the memory that it refers to are as WatchDeep found them.
func (w *Watch) Unchanged(v reflect.Value) bool {
	return w.complete && w.Same(v) && !slices.ContainsFunc(w.blocks, func(b block) bool { return !bytes.Equal(b.live, b.saved) })
}

func (w *Watch) follow(v reflect.Value) bool {
	ok := len(w.blocks) <= maxBlocks
	if !ok || scalar(v.Kind()) || Immutable(v.Type()) {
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
		for i := 0; ok && i < v.Len() && !scalar(v.Type().Elem().Kind()); i++ {
			ok = w.follow(v.Index(i))
		}
	default:
		ok = v.IsNil()
	}
	return ok
}

func memoryOf(v reflect.Value) []byte { return unsafe.Slice(pointer[byte](v), v.Type().Size()) }
