package roundtrip

import (
	"reflect"
	"time"
	"unsafe"
)

// Frozen is an immutable copy of a value. It is safe for concurrent use.
type Frozen struct {
	root    *node
	columns []reflect.Value // a slice of leaves for each of their types, in the order of the walk
	// counts has an entry for each map, slice and pointer: the number of elements in its target, or a mark. The entry of
	// a slice that is not nil is followed by its length.
	counts []int
	shares bool // some target has several references
	size   int
}

// The marks in [Frozen.counts]. firstTarget-n stands for a further reference to target n, in the order of the walk.
const (
	noTarget    = -1
	firstTarget = -2
)

// Size estimates the memory of the copy, in bytes.
func (z *Frozen) Size() int { return z.size }

func (z *Frozen) measure(leaves []*node) {
	z.size = int(unsafe.Sizeof(*z)) + 8*cap(z.counts)
	z.size += CompactStrings(z.columns...)
	zones := map[*time.Location]bool{}
	for i, n := range leaves {
		column := z.columns[i]
		z.size += 2*int(unsafe.Sizeof(column)) + column.Cap()*int(n.typ.Size())
		if n.indirect {
			z.size += indirectBytes(column, zones)
		}
	}
}

// indirectBytes estimates the memory that leaves refer to, except strings. zones has the time zones that are already counted.
func indirectBytes(v reflect.Value, zones map[*time.Location]bool) (n int) {
	switch v.Kind() {
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			n += indirectBytes(v.Index(i), zones)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			n += indirectBytes(v.Field(i), zones)
		}
	case reflect.Pointer:
		switch {
		case v.IsNil():
		case v.Type().Elem() == bigIntType:
			return 64
		case v.Type().Elem() == locationType:
			return zoneBytes((*time.Location)(v.UnsafePointer()), zones)
		}
	}
	return n
}

// zoneBytes counts a zone's tables, because each call of [time.LoadLocation] allocates them anew.
func zoneBytes(zone *time.Location, counted map[*time.Location]bool) int {
	if zone == time.Local || zone == time.UTC || counted[zone] {
		return 0
	}
	counted[zone] = true
	n := int(locationType.Size())
	v := reflect.ValueOf(zone).Elem()
	for i := range v.NumField() {
		if table := v.Field(i); table.Kind() == reflect.Slice {
			n += table.Cap() * int(table.Type().Elem().Size())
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

// packer takes a value apart.
type packer struct {
	*Frozen
	targets int            // the number of targets so far
	numbers map[target]int // of the targets that occupy memory
	memory  survey
}

// target is what a map, slice or pointer refers to. That of a slice includes its spare capacity, which a program can
// reach by append or by slicing.
type target struct {
	address unsafe.Pointer
	node    *node
	count   int
}

// add appends the parts of v, which must be addressable.
func (p *packer) add(n *node, v reflect.Value, o owner) {
	switch kind := v.Kind(); {
	case n.leaf:
		column, i := p.extend(n, 1)
		column.Index(i).Set(v)
	case kind == reflect.Struct:
		for i, f := range n.fields {
			p.add(f, field(v, i), owner{n.typ, i})
		}
	case kind == reflect.Array:
		p.addElements(n.elem, v, o)
	case v.IsNil():
		p.counts = append(p.counts, noTarget)
	case kind == reflect.Pointer:
		if p.refer(target{v.UnsafePointer(), n, 1}, n.elem.typ.Size(), o) {
			p.add(n.elem, v.Elem(), o)
		}
	case kind == reflect.Map:
		if p.refer(target{v.UnsafePointer(), n, v.Len()}, 1, o) {
			p.addEntries(n, v, o)
		}
	default:
		first := p.refer(target{v.UnsafePointer(), n, v.Cap()}, uintptr(v.Cap())*n.elem.typ.Size(), o)
		p.counts = append(p.counts, v.Len())
		if first {
			p.addElements(n.elem, v.Slice(0, v.Cap()), o)
		}
	}
}

// refer records a reference to a target of the given size in bytes, and reports whether it is the first.
func (p *packer) refer(to target, size uintptr, o owner) (first bool) {
	if number, seen := p.numbers[to]; seen {
		p.counts = append(p.counts, firstTarget-number)
		p.shares = true
		return false
	}
	if size > 0 {
		p.numbers[to] = p.targets
		p.memory.regions = append(p.memory.regions, region{uintptr(to.address), uintptr(to.address) + size, o})
	}
	p.targets++
	p.counts = append(p.counts, to.count)
	return true
}

func (p *packer) addElements(elem *node, v reflect.Value, o owner) {
	if elem.leaf {
		column, i := p.extend(elem, v.Len())
		reflect.Copy(column.Slice(i, column.Len()), v)
		return
	}
	for i := range v.Len() {
		p.add(elem, v.Index(i), o)
	}
}

// addEntries appends the keys of a map, and then its values.
func (p *packer) addEntries(n *node, v reflect.Value, o owner) {
	keys, k := p.extend(n.key, v.Len())
	entry := v.MapRange()
	if n.elem.leaf {
		elems, e := p.extend(n.elem, v.Len())
		for i := 0; entry.Next(); i++ {
			keys.Index(k + i).SetIterKey(entry)
			elems.Index(e + i).SetIterValue(entry)
		}
		return
	}
	elem := reflect.New(n.elem.typ).Elem()
	for i := 0; entry.Next(); i++ {
		keys.Index(k + i).SetIterKey(entry)
		elem.SetIterValue(entry)
		p.add(n.elem, elem, o)
	}
}

// Thaw sets *value, which must be zero, to a new copy that the caller may modify.
func (z *Frozen) Thaw(value any) {
	t := thawer{Frozen: *z, used: make([]int, len(z.columns))}
	t.fill(z.root, reflect.ValueOf(value).Elem())
}

// thawer consumes the parts of a value in the order of [packer.add].
type thawer struct {
	Frozen
	used    []int
	targets []reflect.Value // empty unless the value shares some
}

func (t *thawer) take(n *node, count int) (reflect.Value, int) {
	t.used[n.column] += count
	return t.columns[n.column], t.used[n.column] - count
}

func (t *thawer) nextCount() int {
	count := t.counts[0]
	t.counts = t.counts[1:]
	return count
}

func (t *thawer) fill(n *node, v reflect.Value) {
	switch {
	case n.leaf:
		column, i := t.take(n, 1)
		v.Set(column.Index(i))
	case v.Kind() == reflect.Struct:
		for i, f := range n.fields {
			t.fill(f, field(v, i))
		}
	case v.Kind() == reflect.Array:
		t.fillElements(n.elem, v)
	default:
		t.fillReference(n, v)
	}
}

func (t *thawer) fillReference(n *node, v reflect.Value) {
	count := t.nextCount()
	if count == noTarget {
		return
	}
	var length int
	if v.Kind() == reflect.Slice {
		length = t.nextCount()
	}
	switch {
	case count <= firstTarget:
		v.Set(t.targets[firstTarget-count])
	case v.Kind() == reflect.Pointer:
		t.setTarget(v, reflect.New(n.elem.typ))
		t.fill(n.elem, v.Elem())
	case v.Kind() == reflect.Map:
		t.setTarget(v, reflect.MakeMapWithSize(n.typ, count))
		t.fillEntries(n, v, count)
	default:
		t.setTarget(v, reflect.MakeSlice(n.typ, count, count))
		t.fillElements(n.elem, v)
	}
	if v.Kind() == reflect.Slice {
		v.SetLen(length)
	}
}

// setTarget is called before the target is filled, because its elements may refer to it.
func (t *thawer) setTarget(v, target reflect.Value) {
	v.Set(target)
	if t.shares {
		t.targets = append(t.targets, target)
	}
}

func (t *thawer) fillElements(elem *node, v reflect.Value) {
	if elem.leaf {
		column, i := t.take(elem, v.Len())
		reflect.Copy(v, column.Slice(i, i+v.Len()))
		return
	}
	for i := range v.Len() {
		t.fill(elem, v.Index(i))
	}
}

func (t *thawer) fillEntries(n *node, v reflect.Value, count int) {
	keys, k := t.take(n.key, count)
	if n.elem.leaf {
		elems, e := t.take(n.elem, count)
		for i := range count {
			v.SetMapIndex(keys.Index(k+i), elems.Index(e+i))
		}
		return
	}
	elem := reflect.New(n.elem.typ).Elem()
	for i := range count {
		elem.SetZero()
		t.fill(n.elem, elem)
		v.SetMapIndex(keys.Index(k+i), elem)
	}
}
