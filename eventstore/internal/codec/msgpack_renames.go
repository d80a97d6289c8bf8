package codec

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// UnmarshalFields implements upcast.FieldCodec. Unknown fields are collected in a second pass, so payloads without them
// are decoded only once.
func (c *Msgpack) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(c, data, v, renames, report)
	}
	r := msgpackReader{data: data, renames: renames}
	if err := c.decode(&r, v); err != nil || !report || !r.sawUnknown {
		return nil, err
	}
	r.pos, r.report = 0, &dropReport{}
	err := c.decode(&r, v)
	return r.report.dropped, err
}

// decodeChangedStruct is the slow path of decodeStruct. It decodes n stored fields into v, applies renames and reports
// unknown fields.
func (r *msgpackReader) decodeChangedStruct(p *plan, v reflect.Value, n, depth int) error {
	renames := r.renames[p.typ]
	filled := make([]int, 0, 16)
	var unknown []upcast.Dropped
	recognized := false
	for range n {
		name, err := r.readBytes()
		if err != nil {
			return fieldNameError(err)
		}
		i := p.lookup(name, renames)
		recognized, r.sawUnknown = recognized || i != fieldUnknown, r.sawUnknown || i == fieldUnknown
		if i < 0 {
			skipped := msgpackReader{data: r.data, pos: r.pos}
			if err := r.skip(depth); err != nil {
				return err
			}
			if i == fieldUnknown && r.report != nil {
				unknown = appendDropped(unknown, upcast.Dropped{Path: string(name), Zero: skipped.nextIsZero()})
			}
			continue
		}
		f := &p.fields[i]
		if renames != nil {
			if slices.Contains(filled, i) {
				return collisionError(f)
			}
			filled = append(filled, i)
		}
		if r.report != nil {
			r.report.path = append(r.report.path, string(name))
		}
		if err := r.decodeValue(f.plan, fieldOf(v, f), depth); err != nil {
			return prependPath("."+f.goName, err)
		}
		if r.report != nil {
			r.report.path = r.report.path[:len(r.report.path)-1]
		}
	}
	if r.report != nil {
		r.report.add(unknown, recognized)
	}
	return nil
}

// nextIsZero reports whether the next value is nil, false, zero or empty. The value must be well-formed. A map with
// entries never counts as zero, because its keys may be data.
func (r *msgpackReader) nextIsZero() bool {
	switch code := r.data[r.pos]; code {
	case 0, codeNil, codeFalse, 0x80, 0x90, 0xa0:
		return true
	case codeBin8:
		return r.data[r.pos+1] == 0
	case codeFloat32, codeFloat64:
		return bigEndian(r.data[r.pos+1:][:4<<(code-codeFloat32)]) == 0
	}
	t, err := r.readTime()
	return err == nil && t.IsZero()
}
