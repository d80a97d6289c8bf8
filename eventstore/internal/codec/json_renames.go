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

// UnmarshalFields implements upcast.FieldCodec. It rewrites only field names, so values keep their exact text.
func (c *JSON) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(c, data, v, renames, report)
	}
	_, p, err := c.decodeTarget(v)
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
	if err = w.walkValue(p); err == nil && rewrite {
		err = c.Unmarshal(append(w.out, data[w.copied:]...), v)
	}
	if err != nil || !report || !w.sawUnknown {
		return nil, err
	}
	w = jsonWalker{data: data, renames: renames, report: &dropReport{}}
	err = w.walkValue(p)
	return w.report.dropped, err
}

// jsonWalker visits the field names in a JSON document. The document must have passed validation by encoding/json,
// which also limits its depth. Unlike json.Decoder, jsonWalker does not allocate for each token.
type jsonWalker struct {
	data       []byte
	pos        int
	renames    upcast.Renames
	out        []byte // data[:copied] with the renames applied
	copied     int
	sawUnknown bool
	report     *dropReport // nil in the first pass
}

// peekToken skips white space and separators, and returns the first byte of the next token.
func (w *jsonWalker) peekToken() byte {
	for ; ; w.pos++ {
		if c := w.data[w.pos]; c > ' ' && c != ',' && c != ':' {
			return c
		}
	}
}

// walkValue advances over one value, whose plan is p. If p is nil, the value is only skipped.
func (w *jsonWalker) walkValue(p *plan) error {
	for p != nil && (p.shape == shapePointer || p.shape == shapeWrapper) {
		p = p.elem
	}
	switch c := w.peekToken(); {
	case c == '{' && p != nil && p.shape == shapeStruct:
		return w.walkStruct(p)
	case c == '{' || c == '[':
		if p != nil {
			p = p.elem
		}
		// Map keys are strings, which walkValue only skips, so they need no separate handling.
		for w.pos++; w.peekToken() != '}' && w.peekToken() != ']'; {
			if err := w.walkValue(p); err != nil {
				return err
			}
		}
		w.pos++
	case c == '"':
		w.skipString()
	default:
		for ; w.pos < len(w.data); w.pos++ {
			if c := w.data[w.pos]; c <= ' ' || c == ',' || c == '}' || c == ']' {
				break
			}
		}
	}
	return nil
}

// skipString advances over a string, and reports whether it contains an escape.
func (w *jsonWalker) skipString() (escaped bool) {
	end := w.pos + 1
	for ; w.data[end] != '"'; end++ {
		if w.data[end] == '\\' {
			end, escaped = end+1, true
		}
	}
	w.pos = end + 1
	return escaped
}

func (w *jsonWalker) readName() ([]byte, error) {
	start := w.pos
	if escaped := w.skipString(); !escaped {
		return w.data[start+1 : w.pos-1], nil
	}
	var name string
	err := json.Unmarshal(w.data[start:w.pos], &name)
	return []byte(name), err
}

// replaceName replaces the string between start and the current position with name. Field names need no escaping.
func (w *jsonWalker) replaceName(start int, name string) {
	w.out = append(append(w.out, w.data[w.copied:start+1]...), name...)
	w.copied = w.pos - 1
}

func (w *jsonWalker) walkStruct(p *plan) error {
	renames := w.renames[p.typ]
	filled := make([]int, 0, 16)
	var unknown []upcast.Dropped
	recognized, i := false, -1
	for w.pos++; w.peekToken() != '}'; {
		start := w.pos
		name, err := w.readName()
		if err != nil {
			return err
		}
		// Stored fields are usually in struct order, so try the next field first.
		if i++; renames != nil || i < 0 || i >= len(p.fields) || p.fields[i].name != string(name) {
			i = p.lookupFolded(name, renames)
		}
		recognized, w.sawUnknown = recognized || i != fieldUnknown, w.sawUnknown || i == fieldUnknown
		f := &fieldPlan{} // an unknown field is renamed to "", which encoding/json skips
		if i >= 0 {
			f = &p.fields[i]
		}
		if renames != nil {
			if slices.Contains(filled, i) {
				return collisionError(f)
			} else if i >= 0 {
				filled = append(filled, i)
			}
			w.replaceName(start, f.name)
		}
		if w.report != nil {
			w.report.path = append(w.report.path, string(name))
		}
		w.peekToken()
		start = w.pos
		if err := w.walkValue(f.plan); err != nil {
			return prependPath("."+f.goName, err)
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

// lookupFolded is like lookup, but falls back to a case-insensitive match, as encoding/json does.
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
