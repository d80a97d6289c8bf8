package codec

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// UnmarshalFields implements upcast.FieldCodec. It replaces only names, so values keep their exact text.
func (c *JSON) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(c, data, v, renames, report)
	}
	_, p, err := c.target(v)
	if err != nil {
		return nil, err
	}
	rewrite := len(renames) > 0 && json.Valid(data)
	if !rewrite {
		if err := c.Unmarshal(data, v); err != nil || !report {
			return nil, err
		}
	}
	w := jsonWalker{data: data, renames: renames}
	if rewrite {
		w.out = make([]byte, 0, len(data)+len(data)/4)
	}
	if err = w.value(p); err == nil && rewrite {
		err = c.Unmarshal(append(w.out, data[w.copied:]...), v)
	}
	if err != nil || !report || !w.unknown {
		return nil, err
	}
	w = jsonWalker{data: data, renames: renames, report: &dropReport{}}
	err = w.value(p)
	return w.report.dropped, err
}

// jsonWalker visits the field names of valid JSON, whose depth encoding/json has bounded. Unlike json.Decoder, it does
// not allocate for each token.
type jsonWalker struct {
	data    []byte
	pos     int
	renames upcast.Renames
	out     []byte // data[:copied] with today's names
	copied  int
	unknown bool
	report  *dropReport // nil in the first pass
}

// next skips white space and separators, and returns the first byte of the next token.
func (w *jsonWalker) next() byte {
	for ; ; w.pos++ {
		if c := w.data[w.pos]; c > ' ' && c != ',' && c != ':' {
			return c
		}
	}
}

// value goes over one value that is decoded by p, or skipped if p is nil.
func (w *jsonWalker) value(p *plan) error {
	for p != nil && (p.shape == shapePointer || p.shape == shapeWrap) {
		p = p.elem
	}
	switch c := w.next(); {
	case c == '{' && p != nil && p.shape == shapeStruct:
		return w.structure(p)
	case c == '{' || c == '[':
		if p != nil {
			p = p.elem
		}
		// A map's keys are strings, which no plan affects, so they can be visited like its values.
		for w.pos++; w.next() != '}' && w.next() != ']'; {
			if err := w.value(p); err != nil {
				return err
			}
		}
		w.pos++
	case c == '"':
		w.text()
	default:
		for ; w.pos < len(w.data); w.pos++ {
			if c := w.data[w.pos]; c <= ' ' || c == ',' || c == '}' || c == ']' {
				break
			}
		}
	}
	return nil
}

// text goes over a string.
func (w *jsonWalker) text() (escaped bool) {
	end := w.pos + 1
	for ; w.data[end] != '"'; end++ {
		if w.data[end] == '\\' {
			end, escaped = end+1, true
		}
	}
	w.pos = end + 1
	return escaped
}

func (w *jsonWalker) name() ([]byte, error) {
	start := w.pos
	if escaped := w.text(); !escaped {
		return w.data[start+1 : w.pos-1], nil
	}
	var name string
	err := json.Unmarshal(w.data[start:w.pos], &name)
	return []byte(name), err
}

// replaceName replaces the string from start to the current position. A field's name needs no escapes.
func (w *jsonWalker) replaceName(start int, name string) {
	w.out = append(append(w.out, w.data[w.copied:start+1]...), name...)
	w.copied = w.pos - 1
}

func (w *jsonWalker) structure(p *plan) error {
	renames := w.renames[p.typ]
	filled := make([]int, 0, 16)
	var unknown []upcast.Dropped
	recognized, i := false, -1
	for w.pos++; w.next() != '}'; {
		start := w.pos
		name, err := w.name()
		if err != nil {
			return err
		}
		// Fields mostly come in the order of the struct.
		if i++; renames != nil || i < 0 || i >= len(p.fields) || p.fields[i].name != string(name) {
			i = p.lookupFolded(name, renames)
		}
		recognized, w.unknown = recognized || i != fieldUnknown, w.unknown || i == fieldUnknown
		f := &fieldPlan{} // encoding/json skips the empty name, which no field has
		if i >= 0 {
			f = &p.fields[i]
		}
		if renames != nil {
			if slices.Contains(filled, i) {
				return collision(f)
			} else if i >= 0 {
				filled = append(filled, i)
			}
			w.replaceName(start, f.name)
		}
		if w.report != nil {
			w.report.path = append(w.report.path, string(name))
		}
		w.next()
		start = w.pos
		if err := w.value(f.plan); err != nil {
			return at("."+f.goName, err)
		}
		if w.report != nil {
			w.report.path = w.report.path[:len(w.report.path)-1]
			if i == fieldUnknown {
				unknown = appendDropped(unknown, upcast.Dropped{Path: string(name), Zero: isZeroJSON(w.data[start:w.pos])})
			}
		}
	}
	w.pos++
	if w.report != nil {
		w.report.add(unknown, recognized)
	}
	return nil
}

// lookupFolded is lookup that ignores case when no name matches exactly, as encoding/json does.
func (p *plan) lookupFolded(name []byte, renames map[string][]int) int {
	if i := p.lookup(name, renames); i != fieldUnknown {
		return i
	}
	for _, former := range slices.Sorted(maps.Keys(renames)) {
		if bytes.EqualFold([]byte(former), name) {
			return p.lookup([]byte(former), renames)
		}
	}
	return slices.IndexFunc(p.fields, func(f fieldPlan) bool { return strings.EqualFold(f.name, string(name)) })
}

func isZeroJSON(value []byte) bool {
	switch string(value) {
	case "null", "false", "0", `""`, "[]", "{}", `"0001-01-01T00:00:00Z"`:
		return true
	}
	return false
}
