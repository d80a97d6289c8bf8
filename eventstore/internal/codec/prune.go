package codec

import (
	"cmp"
	"iter"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// The search for an earlier encoding ends after this many candidates or bytes. It is complete for ten zero fields.
const (
	maxEarlier      = 1024
	maxEarlierBytes = 16 << 20
)

var _, _ upcast.Pruner = (*Msgpack)(nil), (*JSON)(nil)

// WithoutNewFields implements upcast.Pruner.
func (p *planner) WithoutNewFields(v any) any {
	if _, root, err := p.encodeSource(v); err != nil || !root.hasNew {
		return nil
	}
	isNew := func(s roundtrip.Step) bool { return s.Field != nil && s.Field.Tag.Get(upcast.OldCodeTag) != "" }
	roundtrip.Edit(reflect.ValueOf(&v).Elem(), func(value reflect.Value, path roundtrip.Path) bool {
		if slices.ContainsFunc(path, isNew) {
			value.SetZero()
			return false
		}
		return !roundtrip.HasScalarElements(value.Type())
	})
	return v
}

// Stable implements upcast.Pruner. It returns the form whose hash is stored with an idempotency key, so its output must not change.
func (p *planner) Stable(v any, data []byte) ([]byte, error) {
	return p.prune(pruner{data: data, sorted: true, omit: func(*fieldPlan) bool { return true }}, v)
}

// Earlier implements upcast.Pruner.
func (p *planner) Earlier(v any, data []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var zero []*fieldPlan
		collect := func(f *fieldPlan) bool {
			if !slices.Contains(zero, f) {
				zero = append(zero, f)
			}
			return false
		}
		if _, err := p.prune(pruner{data: data, omit: collect}, v); err != nil {
			return
		}
		left := min(maxEarlier+len(zero), 1+maxEarlierBytes/(1+len(data)))
		try := func(added []*fieldPlan) bool {
			pruned, err := p.prune(pruner{data: data, omit: func(f *fieldPlan) bool { return slices.Contains(added, f) }}, v)
			left--
			return err == nil && yield(pruned) && left > 0
		}
		for i := range slices.Backward(zero) { // a release usually adds its fields at the end
			if !try(zero[i:]) {
				return
			}
		}
		for size := 1; size < len(zero); size++ {
			if !eachSubset(zero, nil, size, try) {
				return
			}
		}
	}
}

// eachSubset calls try with chosen and each choice of size further fields. It stops, and returns false, when try does.
func eachSubset(fields, chosen []*fieldPlan, size int, try func([]*fieldPlan) bool) bool {
	if size == 0 {
		return try(chosen)
	}
	for i := 0; i+size <= len(fields); i++ {
		if !eachSubset(fields[i+1:], append(chosen, fields[i]), size-1, try) {
			return false
		}
	}
	return true
}

// pruner copies an encoding without some of its zero fields, by walking it together with the Go value. Only the type
// tells a zero field from a pointer to zero or a map's entry, which both mean something.
type pruner struct {
	codec  upcast.Codec
	data   []byte
	omit   func(*fieldPlan) bool // is called for each zero field
	sorted bool
	json   bool
}

func (p *planner) prune(r pruner, v any) ([]byte, error) {
	value, root, err := p.encodeSource(v)
	if err != nil {
		return nil, err
	}
	r.codec, r.json = p.codec(), p.dialect == dialectJSON
	return r.appendValue(make([]byte, 0, len(r.data)), root, value, member{end: len(r.data)})
}

func (r *pruner) appendValue(b []byte, p *plan, v reflect.Value, span member) ([]byte, error) {
	switch {
	case !v.IsValid(), !holdsStruct(p), (p.shape == shapeSlice || p.shape == shapeMap) && v.Len() == 0:
		return append(b, r.data[span.start:span.end]...), nil
	case p.shape == shapePointer:
		return r.appendValue(b, p.elem, v.Elem(), span)
	}
	split := msgpackMembers
	if r.json {
		split = jsonMembers
	}
	members, err := split(r.data[:span.end], span.start, p.shape)
	if err != nil {
		return nil, err
	}
	if p.shape == shapeStruct {
		return r.appendStruct(b, p, v, span, members)
	}
	values := r.mapValues(v)
	copied := span.start
	for i, m := range members {
		elem := values[string(r.data[m.start:m.end])]
		if p.shape != shapeMap {
			elem = v.Index(i)
		}
		if b, err = r.appendValue(append(b, r.data[copied:m.start]...), p.elem, elem, m); err != nil {
			return nil, err
		}
		copied = m.end
	}
	return append(b, r.data[copied:span.end]...), nil
}

// mapValues indexes the values of a map by their encoding, whose order differs from that of an iteration.
func (r *pruner) mapValues(v reflect.Value) map[string]reflect.Value {
	if v.Kind() != reflect.Map {
		return nil
	}
	values := make(map[string]reflect.Value, v.Len())
	for _, value := range v.Seq2() {
		if data, err := r.codec.Marshal(value.Interface()); err == nil { // it fails for a nil pointer, which has no fields
			values[string(data)] = value
		}
	}
	return values
}

func (r *pruner) appendStruct(b []byte, p *plan, v reflect.Value, span member, members []member) (_ []byte, err error) {
	type entry struct {
		member
		key   []byte
		plan  *plan
		value reflect.Value // invalid for a member that is no field
	}
	kept := make([]entry, 0, len(members))
	header, separator := len(appendLen(nil, len(members), 0x80, 16, codeMap16)), ""
	if r.json {
		header, separator = len("{"), ","
	}
	keyStart := span.start + header
	for _, m := range members {
		e := entry{member: m, key: r.data[keyStart:m.start]}
		keyStart = m.end + len(separator)
		if i, known := p.byName[m.name]; known {
			f := &p.fields[i]
			e.plan, e.value = f.plan, fieldOf(v, f)
			if e.value.IsZero() && r.omit(f) {
				continue
			}
		}
		kept = append(kept, e)
	}
	if r.sorted {
		slices.SortFunc(kept, func(x, y entry) int { return cmp.Compare(x.name, y.name) })
	}
	if r.json {
		b = append(b, '{')
	} else {
		b = appendLen(b, len(kept), 0x80, 16, codeMap16)
	}
	for i, e := range kept {
		if i > 0 {
			b = append(b, separator...)
		}
		if b, err = r.appendValue(append(b, e.key...), e.plan, e.value, e.member); err != nil {
			return nil, err
		}
	}
	if r.json {
		b = append(b, '}')
	}
	return b, nil
}

// holdsStruct reports whether p is a struct, or leads to one through pointers and collections.
func holdsStruct(p *plan) bool {
	for range maxDepth { // a slice type can contain itself
		if p.shape < shapePointer || p.shape == shapeStruct {
			break
		}
		p = p.elem
	}
	return p.shape == shapeStruct
}
