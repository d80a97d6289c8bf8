package roundtrip

import (
	"reflect"
	"unsafe"
)

// Freezer makes immutable copies of values of one type, much faster than a codec. It freezes only values that the codec
// is known to copy exactly, so both ways give the same result. It is safe for concurrent use.
//
// A value is taken apart into leaves, which assignment copies, and the lengths of its maps, slices and pointers. The
// leaves of one type share a slice, so a frozen map needs no hash table.
type Freezer struct {
	verifier Verifier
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

// NewFreezer returns a freezer for t, whose verifier is v. It returns nil if values of t must be encoded.
func NewFreezer(t reflect.Type, v Verifier) *Freezer {
	if v.needsDecoding {
		return nil
	}
	f, nodes, ok := &Freezer{verifier: v}, map[reflect.Type]*node{}, true
	var describe func(t reflect.Type) *node
	describe = func(t reflect.Type) *node {
		if nodes[t] != nil {
			return nodes[t]
		}
		n := &node{typ: t}
		nodes[t] = n
		if n.leaf, n.indirect = isLeaf(t); n.leaf {
			n.column, f.leaves = len(f.leaves), append(f.leaves, n)
			return n
		}
		switch t.Kind() {
		case reflect.Struct:
			ok = ok && t != bigIntType && t != bigRatType
			for field := range t.Fields() {
				n.fields = append(n.fields, describe(field.Type))
			}
		case reflect.Map:
			n.key, n.elem = describe(t.Key()), describe(t.Elem())
			ok = ok && n.key.leaf
		case reflect.Slice, reflect.Array, reflect.Pointer:
			n.elem = describe(t.Elem())
		default:
			ok = false
		}
		return n
	}
	if f.root = describe(t); !ok {
		return nil
	}
	return f
}

// isLeaf reports whether assignment makes an independent copy of t, and whether that copy refers to other memory.
func isLeaf(t reflect.Type) (leaf, indirect bool) {
	switch {
	case isScalar(t.Kind()):
		return true, t.Kind() == reflect.String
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

// Frozen is an immutable copy of a value. It is safe for concurrent use.
type Frozen struct {
	root    *node
	columns []reflect.Value // a slice of leaves for each of their types, in the order of the walk
	lengths []int           // -1 for nil
	size    int
}

// Freeze returns a copy of *value. It returns nil if f is nil or the value must be encoded, because it has a time zone
// or shares memory with itself.
func (f *Freezer) Freeze(value any) *Frozen {
	if f == nil || !f.verifier.provesExact(value) {
		return nil
	}
	z := &Frozen{root: f.root, columns: make([]reflect.Value, len(f.leaves))}
	for i, n := range f.leaves {
		z.columns[i] = reflect.New(reflect.SliceOf(n.typ)).Elem()
	}
	z.add(f.root, reflect.ValueOf(value).Elem())
	z.size = int(unsafe.Sizeof(*z)) + 8*cap(z.lengths)
	for i, n := range f.leaves {
		column := z.columns[i]
		z.size += 2*int(unsafe.Sizeof(column)) + column.Cap()*int(n.typ.Size())
		if n.indirect {
			z.size += indirectBytes(column)
		}
	}
	return z
}

// Size estimates the memory of the copy, in bytes.
func (z *Frozen) Size() int { return z.size }

func indirectBytes(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.String:
		return (v.Len() + 7) &^ 7
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			n += indirectBytes(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			n += indirectBytes(v.Field(i))
		}
	case reflect.Pointer:
		if !v.IsNil() && v.Type().Elem() == bigIntType {
			return 64
		}
	}
	return n
}

// extend adds count leaves to the column of n. It returns the column and the index of the first.
func (z *Frozen) extend(n *node, count int) (reflect.Value, int) {
	column := z.columns[n.column]
	first := column.Len()
	column.Grow(count)
	column.SetLen(first + count)
	return column, first
}

// add appends the parts of v, which must be addressable. The keys of a map precede its values.
func (z *Frozen) add(n *node, v reflect.Value) {
	switch kind := v.Kind(); {
	case n.leaf:
		column, i := z.extend(n, 1)
		column.Index(i).Set(v)
	case kind == reflect.Struct:
		for i, f := range n.fields {
			z.add(f, field(v, i))
		}
	case kind != reflect.Array && v.IsNil():
		z.lengths = append(z.lengths, -1)
	case kind == reflect.Pointer:
		z.lengths = append(z.lengths, 1)
		z.add(n.elem, v.Elem())
	case kind == reflect.Map:
		z.lengths = append(z.lengths, v.Len())
		keys, k := z.extend(n.key, v.Len())
		var elems reflect.Value
		var e int
		if n.elem.leaf {
			elems, e = z.extend(n.elem, v.Len())
		} else {
			elems = reflect.New(n.elem.typ).Elem()
		}
		for entry := v.MapRange(); entry.Next(); k, e = k+1, e+1 {
			keys.Index(k).SetIterKey(entry)
			if n.elem.leaf {
				elems.Index(e).SetIterValue(entry)
			} else {
				elems.SetIterValue(entry)
				z.add(n.elem, elems)
			}
		}
	case n.elem.leaf:
		z.lengths = append(z.lengths, v.Len())
		column, i := z.extend(n.elem, v.Len())
		reflect.Copy(column.Slice(i, column.Len()), v)
	default:
		z.lengths = append(z.lengths, v.Len())
		for i := range v.Len() {
			z.add(n.elem, v.Index(i))
		}
	}
}

// Thaw sets *value, which must be zero, to a new copy that the caller may modify.
func (z *Frozen) Thaw(value any) {
	t := thawer{columns: z.columns, lengths: z.lengths, used: make([]int, len(z.columns))}
	t.fill(z.root, reflect.ValueOf(value).Elem())
}

// thawer consumes the parts of a value in the order of [Frozen.add].
type thawer struct {
	columns []reflect.Value
	lengths []int
	used    []int
}

func (t *thawer) take(n *node, count int) (reflect.Value, int) {
	t.used[n.column] += count
	return t.columns[n.column], t.used[n.column] - count
}

func (t *thawer) fill(n *node, v reflect.Value) {
	if n.leaf {
		column, i := t.take(n, 1)
		v.Set(column.Index(i))
		return
	}
	if v.Kind() == reflect.Struct {
		for i, f := range n.fields {
			t.fill(f, field(v, i))
		}
		return
	}
	length := t.lengths[0]
	t.lengths = t.lengths[1:]
	switch kind := v.Kind(); {
	case length < 0:
	case kind == reflect.Pointer:
		v.Set(reflect.New(n.elem.typ))
		t.fill(n.elem, v.Elem())
	case kind == reflect.Map:
		v.Set(reflect.MakeMapWithSize(n.typ, length))
		keys, k := t.take(n.key, length)
		if n.elem.leaf {
			elems, e := t.take(n.elem, length)
			for i := range length {
				v.SetMapIndex(keys.Index(k+i), elems.Index(e+i))
			}
			return
		}
		elem := reflect.New(n.elem.typ).Elem()
		for i := range length {
			elem.SetZero()
			t.fill(n.elem, elem)
			v.SetMapIndex(keys.Index(k+i), elem)
		}
	default:
		if kind == reflect.Slice {
			v.Set(reflect.MakeSlice(n.typ, length, length))
		}
		if n.elem.leaf {
			column, i := t.take(n.elem, length)
			reflect.Copy(v, column.Slice(i, i+length))
			return
		}
		for i := range length {
			t.fill(n.elem, v.Index(i))
		}
	}
}
