package wire

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unsafe"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// A document is the value of a jsonb column. After each event it is normalized: it is encoded as JSON and decoded
// again, which yields the value that the table would return. The result of a fold therefore does not depend on batch
// boundaries. Encoding the whole document each time would take quadratic time for a growing list. So the document is
// split into parts at its slices and maps, and only the parts that have changed are encoded and decoded.

// maxDocDepth is the nesting limit of encoding/json. It also stops the recursion on a cyclic value.
const maxDocDepth = 10_000

var errDocDepth = errors.New("the value is cyclic or nested too deeply: refer to its parts by ID")

// docKey holds the properties that determine how encoding/json treats a part of a document.
type docKey struct {
	typ         reflect.Type
	options     string // of the field's json tag
	addressable bool
	keepsEmpty  bool // see [Codec.KeepEmpty]
}

// docPlan describes how to normalize one part of a jsonb value, such as a field or a list element. It is immutable.
type docPlan struct {
	docKey
	box             reflect.Type // a struct that wraps the part in a field, so that the json tag options apply
	syntaxSensitive bool
	omitEmpty       bool
	verbatim        bool // a bool, integer or string that JSON does not alter
	assignable      bool // assignment makes an independent copy
	plain           bool // JSON writes it by its kind and its parts alone
	split           bool
	parts           []*docPlan // the plans of a struct's fields, or the plan of the element type
}

type docPlans map[docKey]*docPlan

func (all docPlans) of(key docKey) *docPlan {
	if p, ok := all[key]; ok {
		return p
	}
	t := key.typ
	check := checkJSON(t, "", key.addressable)
	p := &docPlan{
		docKey: key, syntaxSensitive: check.syntaxSensitive, omitEmpty: strings.Contains(key.options, "omitempty"),
		box: reflect.StructOf([]reflect.StructField{{Name: "V", Type: t, Tag: reflect.StructTag(fmt.Sprintf("json:%q", "v,"+key.options))}}),
	}
	p.assignable = roundtrip.CopiedByAssignment(t)
	all[key] = p
	const own = roundtrip.WriteJSON | roundtrip.ReadJSON
	// With omitzero, a named type may have an IsZero method that decides whether it is omitted, so it is not split.
	if roundtrip.Has(t, own) || strings.Contains(key.options, "omitzero") && (t.Name() != "" || t.NumMethod() > 0) {
		return p
	}
	p.verbatim = (t.Kind() == reflect.Bool || isPlainKey(t)) && !p.syntaxSensitive
	switch t.Kind() {
	case reflect.Slice:
		p.split = t.Elem().Kind() != reflect.Uint8
		p.parts = []*docPlan{all.of(docKey{typ: t.Elem(), addressable: true, keepsEmpty: key.keepsEmpty})}
	case reflect.Map:
		p.split = roundtrip.IsUUID(t.Key()) || isPlainKey(t.Key()) && !roundtrip.Has(t.Key(), own)
		p.parts = []*docPlan{all.of(docKey{typ: t.Elem(), keepsEmpty: key.keepsEmpty})}
	case reflect.Pointer:
		p.parts = []*docPlan{all.of(docKey{typ: t.Elem(), addressable: true, keepsEmpty: key.keepsEmpty})}
		p.split = t.Elem().Kind() == reflect.Struct && p.parts[0].split
	case reflect.Struct:
		for f := range roundtrip.JSONFields(t) {
			if check.lossy != nil || !f.IsExported() || (f.Anonymous || f.Inlined() != nil) && (f.Type.Kind() == reflect.Pointer || roundtrip.Has(f.Type, own)) {
				return p // the fields cannot be encoded separately, so the struct is not split
			}
			p.parts = append(p.parts, all.of(docKey{f.Type, f.Options, key.addressable, key.keepsEmpty}))
		}
		p.split = slices.ContainsFunc(p.parts, func(f *docPlan) bool { return f.split })
	}
	// A pointer to nil reads back as nil, and a named pointer type hides the methods of its target.
	p.plain = t.Kind() != reflect.Pointer || t.Name() == "" && t.Elem().Kind() != reflect.Pointer && !isCollection(t.Elem())
	return p
}

// normalizesWhole reports whether v must be encoded and decoded as a whole, rather than element by element or field by
// field.
func (p *docPlan) normalizesWhole(v reflect.Value) bool {
	return !p.split || v.Kind() != reflect.Struct && (v.IsNil() || p.omitEmpty && v.Kind() != reflect.Pointer && v.Len() == 0)
}

// DocNode remembers the content of one part of a jsonb value, so that the next normalization can skip the part if it
// has not changed. With the zero DocNode, the whole part counts as changed.
type DocNode struct {
	watch roundtrip.Watch
	// owned is the address of a slice, map or pointer target that no other value refers to, so that it can be changed
	// in place. Memory at any other address may be shared with an event or another row, and is copied first.
	owned   unsafe.Pointer
	parts   []*DocNode
	entries reflect.Value // for a map, the *DocNode of each key
	skipped bool          // the last pass has left out elements
}

// IsDocument reports whether the column is jsonb.
func (w *Codec) IsDocument() bool { return w.document != nil }

// NormalizeDocument replaces the jsonb value v with the value that the table would return. n remembers v from the
// previous call, so that unchanged parts are skipped.
func (w *Codec) NormalizeDocument(n *DocNode, v reflect.Value, pass *Pass) error {
	if w.IsSmallAndStable(v) {
		w.document().detach(v)
		*n = DocNode{}
		return nil
	}
	pass.Recorded = true
	return docWalk{pass: pass}.normalize(w.document(), n, v)
}

// AdoptDocument records v in n without changing it. Use it for a jsonb value that needs no normalization, such as one
// that was read from the table.
func (w *Codec) AdoptDocument(n *DocNode, v reflect.Value) error {
	return docWalk{pass: &Pass{}, adopt: true}.normalize(w.document(), n, v)
}

// docWalk is one pass over a document.
type docWalk struct {
	adopt bool // the value comes from the table, and is only recorded
	late  bool // an earlier pass has skipped the value
	pass  *Pass
	depth int
}

func (w docWalk) normalize(p *docPlan, n *DocNode, v reflect.Value) (err error) {
	if n.watch.Unchanged(v) || w.pass.Copies && p.assignable {
		return nil
	}
	if p.normalizesWhole(v) {
		if !w.adopt {
			if err := w.roundTripJSON(p, v); err != nil {
				return err
			}
		}
		*n = DocNode{watch: roundtrip.WatchDeep(v)}
		return nil
	}
	if w.depth++; w.depth > maxDocDepth {
		return errDocDepth
	}
	if v.Kind() != reflect.Struct && v.UnsafePointer() != n.owned {
		if !w.adopt {
			v.Set(Detached(v))
		}
		n.owned = v.UnsafePointer()
	}
	switch v.Kind() {
	case reflect.Slice, reflect.Map:
		err = w.collection(p, n, v)
	case reflect.Pointer:
		err = w.normalize(p.parts[0], n.part(0), v.Elem())
	default:
		for i := 0; err == nil && i < len(p.parts); i++ {
			if err = w.normalize(p.parts[i], n.part(i), v.Field(i)); err != nil && !errors.Is(err, errDocDepth) {
				err = fmt.Errorf("%s: %w", p.typ.Field(i).Name, err)
			}
		}
	}
	if !n.watch.Same(v) {
		n.watch = roundtrip.WatchShallow(v)
	}
	return err
}

// part returns child i, and appends it if i is one past the last.
func (n *DocNode) part(i int) *DocNode {
	if i == len(n.parts) {
		n.parts = append(n.parts, &DocNode{})
	}
	return n.parts[i]
}

func (w docWalk) elements(p *docPlan, n *DocNode, v reflect.Value) error {
	count := v.Len()
	for i := range count {
		elem, node := v.Index(i), n.part(i)
		if node.watch.Unchanged(elem) {
			continue
		}
		// Detect an inserted or removed element, so that the elements after it still count as unchanged.
		switch {
		case node.watch.Same(elem):
		case i+1 < len(n.parts) && n.parts[i+1].watch.Same(elem):
			n.parts = slices.Delete(n.parts, i, i+1)
		case i+1 < count && node.watch.Same(v.Index(i+1)):
			n.parts = slices.Insert(n.parts, i, &DocNode{})
		}
		if err := w.normalize(p, n.parts[i], elem); err != nil {
			return err
		}
	}
	n.parts = n.parts[:count]
	return nil
}

func (w docWalk) entries(p *docPlan, n *DocNode, v reflect.Value) error {
	key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(p.typ).Elem()
	// Start a new map when more than half of the nodes belong to deleted keys.
	if !n.entries.IsValid() || n.entries.Len() > 2*v.Len() {
		n.entries = reflect.MakeMapWithSize(reflect.MapOf(key.Type(), reflect.TypeFor[*DocNode]()), v.Len())
	}
	for entry := v.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		elem.SetIterValue(entry)
		found := n.entries.MapIndex(key)
		if !found.IsValid() {
			if key.Kind() == reflect.String {
				if err := CheckText(key.String()); err != nil {
					return fmt.Errorf("map key: %w", err)
				}
			}
			found = reflect.ValueOf(&DocNode{})
			n.entries.SetMapIndex(key, found)
		}
		if node := found.Interface().(*DocNode); !node.watch.Unchanged(elem) {
			if err := w.normalize(p, node, elem); err != nil {
				return err
			}
			v.SetMapIndex(key, elem)
		}
	}
	return nil
}

// Detached returns a shallow copy of a slice, map or pointer in new memory.
func Detached(v reflect.Value) reflect.Value {
	switch v.Kind() {
	case reflect.Slice:
		return reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, min(v.Cap(), 2*v.Len())), v)
	case reflect.Map:
		m := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, elem := range v.Seq2() {
			m.SetMapIndex(key, elem)
		}
		return m
	default:
		return roundtrip.Copy(v.Elem()).Addr()
	}
}
