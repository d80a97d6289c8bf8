package wire

import "reflect"

// largeLength is the length above which a [Pass] may skip a list or a map. Only elements without pointers, lists and maps
// can wait, because others may share memory that the next fold would change.
const largeLength = 64

// Pass holds the options and the results of one normalization of a row. The zero Pass normalizes everything.
type Pass struct {
	// Copies declares that the row is a shallow copy of a normalized one. The pass makes it a deep copy.
	Copies bool
	// SkipsLarge leaves large maps, and all but the end of large lists, to a later pass.
	SkipsLarge bool

	// HasLarge reports that the row has something for SkipsLarge to skip.
	HasLarge bool
	// Recorded reports that a document needs its [DocNode].
	Recorded bool
	// Late reports that the pass has changed an element that an earlier one skipped.
	Late bool
}

// collection normalizes the elements of a slice or a map.
func (w docWalk) collection(p *docPlan, n *DocNode, v reflect.Value) (err error) {
	elem := p.parts[0]
	if w.pass.Copies && elem.assignable {
		return nil
	}
	large := elem.assignable && v.Len() > largeLength
	w.pass.HasLarge = w.pass.HasLarge || large
	skips := large && w.pass.SkipsLarge
	if v.Kind() == reflect.Slice && (skips || n.skipped) {
		err = w.lastElements(elem, n, v)
	}
	w.late = n.skipped
	n.skipped = skips
	switch {
	case skips || err != nil:
		return err
	case v.Kind() == reflect.Slice:
		return w.elements(elem, n, v)
	}
	return w.entries(elem, n, v)
}

// lastElements normalizes the elements by which a slice has grown, and at least its last one.
func (w docWalk) lastElements(p *docPlan, n *DocNode, v reflect.Value) error {
	for i := min(len(n.parts), max(v.Len()-1, 0)); i < v.Len(); i++ {
		if err := w.normalize(p, n.part(i), v.Index(i)); err != nil {
			return err
		}
	}
	n.parts = n.parts[:v.Len()]
	return nil
}
