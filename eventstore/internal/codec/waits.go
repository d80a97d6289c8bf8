package codec

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// waitsOf returns the sorted stored paths of the fields of v that are tagged oldcode:"wait" and not empty. It returns
// nil unless the codec writes them into the payload.
func (p *planner) waitsOf(root *plan, v reflect.Value) []string {
	if p.use == upcast.Plain || !root.hasWait || root.shape != shapeStruct {
		return nil
	}
	paths := appendWaits(nil, root, v, "")
	slices.Sort(paths)
	return paths
}

// appendWaits walks v, which has no cycle because it has been encoded.
func appendWaits(paths []string, p *plan, v reflect.Value, prefix string) []string {
	switch {
	case !p.hasWait:
	case p.shape == shapeStruct:
		for i := range p.fields {
			f := &p.fields[i]
			if f.oldCode == upcast.Wait && !isEmpty(fieldOf(v, f)) && !slices.Contains(paths, prefix+f.name) {
				paths = append(paths, prefix+f.name)
			}
			if f.plan.hasWait {
				paths = appendWaits(paths, f.plan, fieldOf(v, f), prefix+f.name+".")
			}
		}
	case p.shape == shapePointer:
		if !v.IsNil() {
			paths = appendWaits(paths, p.elem, v.Elem(), prefix)
		}
	case p.shape != shapeWrapper:
		for _, elem := range v.Seq2() {
			paths = appendWaits(paths, p.elem, elem, prefix)
		}
	}
	return paths
}

// withMsgpackWaits adds paths to the encoded struct b, as its last member.
func withMsgpackWaits(b []byte, paths []string) []byte {
	r := msgpackReader{data: b}
	n, _ := r.readLength(b[0], 0x80, codeMap16, 2) // appendStruct has written it
	var header [5]byte
	b = slices.Replace(b, 0, r.pos, appendLen(header[:0], n+1, 0x80, 16, codeMap16)...)
	b = appendLen(appendText(b, upcast.WaitMember), len(paths), 0x90, 16, codeArray16)
	for _, path := range paths {
		b = appendText(b, path)
	}
	return b
}

// markNeeded sets Needed in the dropped fields that waits lists. waits is the encoded value of the payload's
// [upcast.WaitMember], or nil.
func markNeeded(c upcast.FieldCodec, dropped []upcast.Dropped, waits []byte) ([]upcast.Dropped, error) {
	if waits == nil {
		return dropped, nil
	}
	var paths []string
	if err := c.Unmarshal(waits, &paths); err != nil {
		return nil, prependPath("."+upcast.WaitMember, err)
	}
	for i := range dropped {
		dropped[i].Needed = slices.Contains(paths, dropped[i].Path) || i == maxDropped-1 // a full list can lack the needed field
	}
	return dropped, nil
}
