package codec

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	maxDropped   = 64 // maximum number of dropped fields reported for one payload
	maxFieldName = 64 // maximum length in bytes of an unknown field name that may be logged
)

// Results of a field lookup other than an index in plan.fields.
const (
	fieldUnknown = -1
	fieldDropped = -2
)

// CheckType implements upcast.FieldCodec.
func (p *planner) CheckType(t reflect.Type) error {
	_, err := p.planOf(t)
	return err
}

// Fields implements upcast.FieldCodec.
func (p *planner) Fields(t reflect.Type) (reflect.Type, map[string]upcast.Field) {
	inner, _ := p.planOf(t) // nil for an unsupported type
	// The bound ends the search in a type such as `type T []T`.
	for i := 0; inner != nil && inner.elem != nil && i < maxDepth; i++ {
		inner = inner.elem
	}
	if inner == nil || inner.shape != shapeStruct {
		return nil, nil
	}
	fields := make(map[string]upcast.Field, len(inner.byName))
	for name, i := range inner.byName {
		fields[name] = upcast.Field{Name: inner.fields[i].name, Index: inner.fields[i].index, Omit: inner.fields[i].omitEmpty}
	}
	return inner.typ, fields
}

// lookup returns the index of the field that a stored name decodes into, or fieldUnknown or fieldDropped.
func (p *plan) lookup(name []byte, renames map[string][]int) int {
	if index, ok := renames[string(name)]; ok {
		if index == nil {
			return fieldDropped
		}
		for i := range p.fields {
			if slices.Equal(p.fields[i].index, index) {
				return i
			}
		}
	} else if i, ok := p.byName[string(name)]; ok {
		return i
	}
	return fieldUnknown
}

// collisionError reports a payload that has both the old and the new name of f. One value would overwrite the other.
func collisionError(f *fieldPlan) error {
	return &fieldError{path: "." + f.goName, reason: "receives two stored fields", remedy: "declare DropField or RenameField for one of them"}
}

// dropReport collects the unknown fields of one payload.
type dropReport struct {
	path    []string
	dropped []upcast.Dropped
	waits   []byte // the value of the payload's [upcast.WaitMember]
}

// add records the unknown fields of the struct at d.path. Their Path must hold only the field name. If none of a nested
// struct's stored names was recognized, the value may have been a map whose keys are data, so the names are hidden from
// logs.
func (d *dropReport) add(unknown []upcast.Dropped, recognized bool) {
	for _, f := range unknown {
		if len(d.path) > 0 && !recognized || !isFieldName(f.Path) {
			f.Hidden = len(f.Path)
		}
		f.Path = strings.Join(append(d.path, f.Path), ".")
		d.dropped = appendDropped(d.dropped, f)
	}
}

// appendDropped adds f to list, unless it is already there. If the list is full, a field with a non-zero value replaces
// the last entry.
func appendDropped(list []upcast.Dropped, f upcast.Dropped) []upcast.Dropped {
	switch i := slices.IndexFunc(list, func(d upcast.Dropped) bool { return d.Path == f.Path }); {
	case i >= 0:
		list[i].Zero = list[i].Zero && f.Zero
	case len(list) < maxDropped:
		list = append(list, f)
	case !f.Zero:
		list[len(list)-1] = f
	}
	return list
}

func isFieldName(name string) bool {
	for i, c := range name {
		if !unicode.IsLetter(c) && c != '_' && (i == 0 || c != '-' && !unicode.IsDigit(c)) {
			return false
		}
	}
	return len(name) <= maxFieldName
}

// UnmarshalFields implements upcast.FieldCodec. Unknown fields are collected in a second pass, so payloads without them
// are decoded only once.
func (c *Msgpack) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(data, v, renames, report)
	}
	r := msgpackReader{data: data, renames: renames}
	if err := c.decode(&r, v); err != nil || !report || !r.sawUnknown {
		return nil, err
	}
	r.pos, r.report = 0, &dropReport{}
	if err := c.decode(&r, v); err != nil {
		return nil, err
	}
	return markNeeded(c, r.report.dropped, r.report.waits)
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
		if start := r.pos; depth == 1 && string(name) == upcast.WaitMember {
			if err := r.skip(depth); err != nil {
				return err
			}
			if r.report != nil {
				r.report.waits = r.data[start:r.pos]
			}
			continue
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

// UnmarshalFields implements upcast.FieldCodec. It rewrites only field names, so values keep their exact text.
func (c *JSON) UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	if personal.IsEnvelope(data) {
		return c.unmarshalEnvelope(data, v, renames, report)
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
	if err := w.walkValue(p); err != nil {
		return nil, err
	}
	return markNeeded(c, w.report.dropped, w.report.waits)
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
		if upcast.IsAnnotation(string(name)) {
			w.peekToken()
			start = w.pos
			_ = w.walkValue(nil) // only a struct can fail
			if w.report != nil && len(w.report.path) == 0 && string(name) == upcast.WaitMember {
				w.report.waits = w.data[start:w.pos]
			}
			continue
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
	return slices.IndexFunc(p.fields, func(f fieldPlan) bool { return !f.exactCase && strings.EqualFold(f.name, string(name)) })
}

func isZeroJSON(value []byte) bool {
	switch string(value) {
	case "null", "false", "0", `""`, "[]", "{}", `"0001-01-01T00:00:00Z"`:
		return true
	}
	return false
}
