package roundtrip

import (
	"cmp"
	"errors"
	"reflect"
)

// Freezer makes immutable copies of values of one type, much faster than a codec. It is safe for concurrent use.
//
// A copy differs from its original only in addresses. It has the unexported fields, the time zones, and the spare
// capacity of each slice with its contents. Two references to one map or slice are two references to one copy.
//
// A value is taken apart into leaves, which assignment copies, and the lengths of its maps, slices and pointers. The
// leaves of one type share a slice, so a frozen map needs no hash table.
type Freezer struct {
	verifier *Verifier // nil unless the freezer copies pointers
	root     *node
	leaves   []*node // indexed by node.column
}

// node describes a type.
type node struct {
	typ       reflect.Type
	leaf      bool
	column    int     // the index of a leaf in Frozen.columns
	indirect  bool    // a leaf refers to immutable memory, such as the bytes of a string
	key, elem *node   // of a map, slice, array or pointer
	fields    []*node // of a struct
}

// These texts explain why a field cannot be frozen, and how to fix that.
const (
	identityLost = "is a pointer, and its copy would not be equal to it: store the value itself, or an ID"
	opaqueValue  = "is an interface, a function or a channel, which cannot be copied: use a concrete type, or an ID"
)

var errNeedsCodec = errors.New("only the codec can show whether a copy of the value is exact")

// NewFreezer returns a freezer for t. It returns an error that names the field if a program could tell a copy from its
// original, as it can by comparing a pointer with a package variable.
func NewFreezer(t reflect.Type) (*Freezer, error) { return newFreezer(t, nil) }

// NewPointerFreezer returns a freezer that stands in for a codec, and copies the targets of pointers as that does. It
// freezes only values that the codec is known to copy exactly. v is the verifier of t. The result is nil if all values
// must be encoded.
func NewPointerFreezer(t reflect.Type, v Verifier) *Freezer {
	if v.needsDecoding {
		return nil
	}
	f, _ := newFreezer(t, &v)
	return f
}

func newFreezer(t reflect.Type, v *Verifier) (*Freezer, error) {
	f := &Freezer{verifier: v}
	d := describer{freezer: f, nodes: map[reflect.Type]*node{}}
	f.root = d.describe(t, "")
	if d.refused != nil {
		return nil, d.refused
	}
	return f, nil
}

// describer walks a type for a new freezer.
type describer struct {
	freezer *Freezer
	nodes   map[reflect.Type]*node
	refused *loss // the first part that cannot be frozen
}

func (d *describer) refuse(path, reason string) {
	d.refused = cmp.Or(d.refused, &loss{path: path, reason: reason})
}

func (d *describer) describe(t reflect.Type, path string) *node {
	if known := d.nodes[t]; known != nil {
		return known
	}
	n := &node{typ: t}
	d.nodes[t] = n
	if n.leaf, n.indirect = isLeaf(t); n.leaf {
		n.column = len(d.freezer.leaves)
		d.freezer.leaves = append(d.freezer.leaves, n)
		return n
	}
	switch t.Kind() {
	case reflect.Struct:
		for field := range t.Fields() {
			n.fields = append(n.fields, d.describe(field.Type, path+"."+field.Name))
		}
	case reflect.Map:
		n.key = d.describe(t.Key(), path+"[key]")
		n.elem = d.describe(t.Elem(), path+"[]")
		if !n.key.leaf {
			d.refuse(path+"[key]", identityLost)
		}
	case reflect.Slice, reflect.Array:
		n.elem = d.describe(t.Elem(), path+"[]")
	case reflect.Pointer:
		if d.freezer.verifier == nil {
			d.refuse(path, identityLost)
			break
		}
		n.elem = d.describe(t.Elem(), path)
	case reflect.UnsafePointer:
		d.refuse(path, identityLost)
	default:
		d.refuse(path, opaqueValue)
	}
	return n
}

// isLeaf reports whether assignment makes an independent copy of t, and whether that copy refers to other memory.
func isLeaf(t reflect.Type) (leaf, indirect bool) {
	switch {
	case isScalar(t.Kind()):
		return true, t.Kind() == reflect.String
	case t.Size() == 0, t.PkgPath() == "unique":
		return true, false
	case t == timeType, t == reflect.PointerTo(locationType):
		return true, true
	case Immutable(t):
		return true, t.PkgPath() == shopspringPath
	case t.Kind() == reflect.Array:
		return isLeaf(t.Elem())
	case t.Kind() != reflect.Struct:
		return false, false
	}
	for f := range t.Fields() {
		fieldLeaf, fieldIndirect := isLeaf(f.Type)
		if !fieldLeaf {
			return false, false
		}
		indirect = indirect || fieldIndirect
	}
	return true, indirect
}

// Freeze returns a copy of *value. It fails if two parts of the value overlap without being the same map or slice.
func (f *Freezer) Freeze(value any) (*Frozen, error) {
	if f.verifier != nil && !f.verifier.provesExact(value) {
		return nil, errNeedsCodec
	}
	z := &Frozen{root: f.root, columns: make([]reflect.Value, len(f.leaves))}
	for i, n := range f.leaves {
		z.columns[i] = reflect.New(reflect.SliceOf(n.typ)).Elem()
	}
	root := reflect.ValueOf(value)
	p := packer{Frozen: z, numbers: map[target]int{}}
	p.memory.regions = append(p.memory.regions, region{from: root.Pointer(), to: root.Pointer() + f.root.typ.Size()})
	p.add(f.root, root.Elem(), owner{})
	if shared := p.memory.overlaps(); len(shared) > 0 {
		return nil, &loss{path: shared[0].name(), reason: sharedLost}
	}
	z.measure(f.leaves)
	return z, nil
}
