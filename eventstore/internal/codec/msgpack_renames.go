package codec

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// UnmarshalFields implements upcast.FieldCodec. Only a payload with unknown fields pays for the report, by a second pass.
func (c *Msgpack) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(c, data, v, renames, report)
	}
	r := msgpackReader{data: data, renames: renames}
	if err := c.read(&r, v); err != nil || !report || !r.unknown {
		return nil, err
	}
	r.pos, r.report = 0, &dropReport{}
	err := c.read(&r, v)
	return r.report.dropped, err
}

// changedStructure decodes n stored fields into the struct v, with renames and the report of unknown fields.
func (r *msgpackReader) changedStructure(p *plan, v reflect.Value, n, depth int) error {
	renames := r.renames[p.typ]
	filled := make([]int, 0, 16)
	var unknown []upcast.Dropped
	recognized := false
	for range n {
		name, err := r.text()
		if err != nil {
			return nameError(err)
		}
		i := p.lookup(name, renames)
		recognized, r.unknown = recognized || i != fieldUnknown, r.unknown || i == fieldUnknown
		if i < 0 {
			skipped := msgpackReader{data: r.data, pos: r.pos}
			if err := r.skip(depth); err != nil {
				return err
			}
			if i == fieldUnknown && r.report != nil {
				unknown = appendDropped(unknown, upcast.Dropped{Path: string(name), Zero: skipped.zero()})
			}
			continue
		}
		f := &p.fields[i]
		if renames != nil {
			if slices.Contains(filled, i) {
				return collision(f)
			}
			filled = append(filled, i)
		}
		if r.report != nil {
			r.report.path = append(r.report.path, string(name))
		}
		if err := r.value(f.plan, fieldOf(v, f), depth); err != nil {
			return at("."+f.goName, err)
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

// zero reports whether the next value, which is well-formed, is nil, false, zero or empty. A map with entries is not:
// even if it has only zero values, its keys may be data.
func (r *msgpackReader) zero() bool {
	switch code := r.data[r.pos]; code {
	case 0, codeNil, codeFalse, 0x80, 0x90, 0xa0:
		return true
	case codeBin8:
		return r.data[r.pos+1] == 0
	case codeFloat32, codeFloat64:
		return bigEndian(r.data[r.pos+1:][:4<<(code-codeFloat32)]) == 0
	}
	t, err := r.time()
	return err == nil && t.IsZero()
}
