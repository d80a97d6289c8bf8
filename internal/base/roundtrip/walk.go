package roundtrip

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unsafe"
)

// Field is a struct field that a walk enters.
type Field struct {
	Owner reflect.Type
	reflect.StructField
}

// Step leads to a field of a struct, or into a collection.
type Step struct {
	// Field is nil for a step into a collection.
	Field *Field

	index int
	key   reflect.Value // if it is valid, it takes the place of index
	toKey bool          // the step leads to the key of a map's entry, and not to its value
}

// Path leads from the root of a walk to a value. It is valid only during the visit.
type Path []Step

// String returns a text such as `.Lines[0].Dates["due"]`, which no other place in the value has.
func (p Path) String() string {
	var text strings.Builder
	for _, s := range p {
		switch {
		case s.Field != nil:
			text.WriteString("." + s.Field.Name)
		case s.key.IsValid():
			fmt.Fprintf(&text, "[%#v]", s.key)
		default:
			fmt.Fprintf(&text, "[%d]", s.index)
		}
		if s.toKey {
			text.WriteString("key")
		}
	}
	return text.String()
}

// Walk visits root and all that it reaches through exported and embedded fields, pointers, interfaces, elements and map
// keys. visit reports whether to enter a value. Bytes are visited as one value.
//
// A walk has no limit of size or depth, so that a check cannot miss a value. It ends even if root has a cycle, but may
// then visit a value by some of its paths only.
func Walk(root reflect.Value, visit func(reflect.Value, Path) bool) {
	w := walker{visit: visit}
	w.walk(root)
}

// Edit is like [Walk], but lets visit change the values. root must be settable. Memory that root refers to is copied
// before it is entered, so shared values do not change.
func Edit(root reflect.Value, visit func(reflect.Value, Path) bool) {
	w := walker{visit: visit, edits: true}
	w.walk(root)
}

// watchedDepth is the number of nested references from which a walk looks for a cycle. Ordinary values never pay for that.
const watchedDepth = 32

type walker struct {
	visit func(reflect.Value, Path) bool
	edits bool
	path  Path
	depth int // the references that lead to the current value
	// entered has the watched references that lead to the current value. Once a cycle is found, it keeps all references,
	// because the paths through such a value can be too many to follow.
	entered map[reference]bool
	cyclic  bool
}

type reference struct {
	typ     reflect.Type
	address unsafe.Pointer
	length  int
}

func (w *walker) walk(v reflect.Value) {
	if !v.IsValid() {
		return
	}
	if w.edits && !v.CanSet() { // an embedded field of an unexported type, whose own fields may be exported
		if v.Kind() == reflect.Struct {
			w.walkFields(v)
		} else if v.Kind() == reflect.Pointer {
			w.follow(reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem())
		}
		return
	}
	if !w.visit(v, w.path) {
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		w.walkFields(v)
	case reflect.Array:
		w.walkElements(v)
	case reflect.Interface:
		if !v.IsNil() {
			elem := w.own(v.Elem())
			w.walk(elem)
			if w.edits {
				v.Set(elem)
			}
		}
	case reflect.Pointer, reflect.Slice, reflect.Map:
		w.follow(v)
	}
}

func (w *walker) step(s Step, v reflect.Value) {
	if w.path == nil {
		w.path = make(Path, 0, 4)
	}
	w.path = append(w.path, s)
	w.walk(v)
	w.path = w.path[:len(w.path)-1]
}

// own returns v, or in an edit a settable copy.
func (w *walker) own(v reflect.Value) reflect.Value {
	if w.edits {
		return Copy(v)
	}
	return v
}

// follow walks what a pointer, slice or map refers to, unless that closes a cycle.
func (w *walker) follow(v reflect.Value) {
	if v.IsNil() || IsBytes(v.Type()) {
		return
	}
	r := reference{typ: v.Type(), address: v.UnsafePointer()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	watched := w.cyclic || w.depth >= watchedDepth
	if watched {
		if w.entered[r] {
			w.cyclic = true
			return
		}
		if w.entered == nil {
			w.entered = map[reference]bool{}
		}
		w.entered[r] = true
	}
	w.depth++
	w.walkTarget(v)
	w.depth--
	if watched && !w.cyclic {
		delete(w.entered, r)
	}
}

func (w *walker) walkTarget(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if w.edits {
			v.Set(Copy(v.Elem()).Addr())
		}
		w.walk(v.Elem())
	case reflect.Slice:
		if w.edits {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		w.walkElements(v)
	case reflect.Map:
		w.walkEntries(v)
	}
}

func (w *walker) walkFields(v reflect.Value) {
	for _, f := range walkedFields(v.Type()) {
		w.step(Step{Field: f}, v.Field(f.Index[0]))
	}
}

func (w *walker) walkElements(v reflect.Value) {
	if IsBytes(v.Type()) {
		return
	}
	for i := range v.Len() {
		w.step(Step{index: i}, v.Index(i))
	}
}

// walkEntries walks a map. If its keys are times, paths name their ranks, so that they do not depend on the clock.
func (w *walker) walkEntries(v reflect.Value) {
	type entry struct{ key, value reflect.Value }
	entries := make([]entry, 0, v.Len())
	for key, value := range v.Seq2() {
		entries = append(entries, entry{key, value})
	}
	ranked := isTime(v.Type().Key()) && v.CanInterface()
	if ranked {
		slices.SortFunc(entries, func(a, b entry) int { return timeIn(a.key).Compare(timeIn(b.key)) })
	}
	if w.edits {
		v.Set(reflect.MakeMapWithSize(v.Type(), len(entries)))
	}
	for rank, e := range entries {
		s := Step{index: rank}
		if !ranked {
			s.key = e.key
		}
		key, value := w.own(e.key), w.own(e.value)
		w.step(Step{index: s.index, key: s.key, toKey: true}, key)
		w.step(s, value)
		if w.edits {
			v.SetMapIndex(key, value)
		}
	}
}

var fieldsByType sync.Map // reflect.Type -> []*Field

func walkedFields(t reflect.Type) []*Field {
	if known, ok := fieldsByType.Load(t); ok {
		return known.([]*Field)
	}
	var fields []*Field
	for f := range t.Fields() {
		if f.IsExported() || f.Anonymous {
			fields = append(fields, &Field{t, f})
		}
	}
	fieldsByType.Store(t, fields)
	return fields
}

// IsBytes reports whether t is a slice or an array of bytes.
func IsBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

// HasScalarElements reports whether t is a slice or an array of bools or numbers, which a search for anything else can skip.
func HasScalarElements(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && isScalar(t.Elem().Kind())
}
