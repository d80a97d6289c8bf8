package browse

import (
	"cmp"
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// State is an aggregate after one of its events.
type State struct {
	JSON json.RawMessage
	// Changes are the values that the event changed.
	Changes []Change
	// Redacted means that events were folded without their personal values. Values derived from those are not real.
	Redacted bool
	// Partial means that the state was too large to show and compare in full.
	Partial bool
	// Failure says why the application's code could not compute the state.
	Failure string
}

// Change is one changed value. Before and After are JSON, or empty where the path does not exist.
type Change struct{ Path, Before, After string }

// State replays a stream up to version, page by page, until ctx ends. It uses no snapshots and no keys, so personal
// values cannot reach the state, whichever fields the aggregate copies them to.
func (r Reader) State(ctx context.Context, typ appview.Aggregate, stream string, version int64) (s State, err error) {
	var at int64
	defer func() {
		if p := recover(); p != nil {
			s.Failure = fmt.Sprintf("the aggregate's code panicked at version %d (%s)", at, safetext.DescribePanic(p))
		}
	}()
	state, apply := typ.NewState()
	before := &stateWriter{}
	for at < version {
		page, err := r.log().OfStream(ctx, stream, at, min(at+pageEvents, version))
		if errors.Is(err, eventstore.ErrHistory) {
			s.Failure = fmt.Sprintf("events after version %d are missing: run `daybook check`", at)
			return s, nil
		} else if err != nil {
			return s, wrap("events", err)
		}
		for _, e := range page {
			if err := ctx.Err(); err != nil {
				return s, err
			}
			if at++; at == version {
				before = writeState(state, s.Redacted) // now, because apply may change maps in place
			}
			s.Redacted, e.Data = s.Redacted || personal.IsEnvelope(e.Data), personal.Redacted(e.Data)
			parts, err := typ.Events.DecodeAll(e)
			if err != nil {
				s.Failure = err.Error()
				return s, nil
			}
			for _, part := range parts {
				apply(part.Payload)
			}
		}
	}
	after := writeState(state, s.Redacted)
	s.JSON, s.Changes, s.Partial = after.json, diff(before, after), before.partial || after.partial
	return s, nil
}

// diff skips paths that are absent from a partial state, because they may exist.
func diff(before, after *stateWriter) (changes []Change) {
	blank := func(value string) bool { return value == "" || value == "null" || value == "[]" || value == "{}" }
	add := func(path string) {
		old, had := before.values[path]
		now, has := after.values[path]
		if old != now && (had || !before.partial) && (has || !after.partial) && !(had && has && blank(old) && blank(now)) {
			changes = append(changes, Change{path, old, now})
		}
	}
	for _, path := range after.paths {
		add(path)
	}
	for _, path := range before.paths {
		if _, has := after.values[path]; !has {
			add(path)
		}
	}
	return changes
}

const maxStateValues = 20_000

// stateWriter converts any Go value to JSON, including unexported fields, and records each value by its path.
type stateWriter struct {
	json              []byte
	paths             []string
	values            map[string]string // empty for a container with elements
	redacted, partial bool
	pointers          []any // the pointers on the current path, to detect cycles
	count, depth      int
}

// writeState converts the value that state points to.
func writeState(state any, redacted bool) *stateWriter {
	w := &stateWriter{values: map[string]string{}, redacted: redacted}
	w.json = w.value(reflect.ValueOf(state).Elem(), "")
	return w
}

// unrecorded is the path of values that the diff ignores.
const unrecorded = "\x00"

func (w *stateWriter) record(path string, value []byte) []byte {
	if !strings.HasPrefix(path, unrecorded) {
		path = cmp.Or(strings.TrimPrefix(path, "."), "state")
		w.paths, w.values[path] = append(w.paths, path), string(value)
	}
	return value
}

func (w *stateWriter) full() bool {
	full := w.count > maxStateValues || w.depth > maxDepth
	w.partial = w.partial || full
	return full
}

func (w *stateWriter) value(v reflect.Value, path string) []byte {
	w.count++
	w.depth++
	defer func() { w.depth-- }()
	if !v.CanAddr() {
		v = roundtrip.Copy(v)
	}
	v = reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem() // makes an unexported field readable
	if scalar := w.scalar(v); scalar != nil {
		return w.record(path, scalar)
	}
	out, bracket := []byte{'{'}, byte('}')
	switch v.Kind() {
	case reflect.Interface:
		return w.value(v.Elem(), path)
	case reflect.Pointer:
		w.pointers = append(w.pointers, v.Interface())
		defer func() { w.pointers = w.pointers[:len(w.pointers)-1] }()
		return w.value(v.Elem(), path)
	case reflect.Struct:
		for f, field := range v.Fields() {
			if w.full() {
				break
			}
			if tag, _ := personal.ParseTag(f); tag.Role == personal.RolePersonal {
				field = reflect.ValueOf(w.placeholder(field))
			}
			out = fmt.Appendf(out, `"%s":%s,`, f.Name, w.value(field, path+"."+f.Name))
		}
	case reflect.Map:
		out = w.entries(out, v, path)
	default:
		out[0], bracket = '[', ']'
		for i := 0; i < v.Len() && !w.full(); i++ {
			out = append(append(out, w.value(v.Index(i), fmt.Sprintf("%s[%d]", path, i))...), ',')
		}
	}
	if len(out) == 1 {
		return w.record(path, append(out, bracket))
	}
	w.record(path, nil)
	return closeList(out, bracket)
}

// placeholder replaces a personal field. It reveals only whether the field is empty.
func (w *stateWriter) placeholder(field reflect.Value) string {
	switch kind := field.Kind(); {
	case !field.IsZero() && (kind != reflect.Map && kind != reflect.Slice || field.Len() > 0):
		return encrypted
	case w.redacted && erasesToZero(field.Type()):
		return "[encrypted or not set]"
	}
	return "[not set]"
}

// erasesToZero reports whether an encrypted value of type t can decode as zero without its key.
func erasesToZero(t reflect.Type) bool {
	if roundtrip.Has(t, roundtrip.WriteText) {
		return true
	}
	switch t.Kind() {
	case reflect.Pointer:
		return t.Elem().Kind() != reflect.String && t.Elem().Kind() != reflect.Struct
	case reflect.Struct:
		for f := range t.Fields() {
			if f.IsExported() && !erasesToZero(f.Type) {
				return false
			}
		}
	}
	return t.Kind() != reflect.String
}

func (w *stateWriter) entries(out []byte, v reflect.Value, path string) []byte {
	type entry struct {
		key   []byte
		value reflect.Value
	}
	var entries []entry
	count := w.count
	for key, value := range v.Seq2() {
		if w.count = count; w.full() { // keys do not count, so that a large map still shows its first entries
			return out
		}
		entries = append(entries, entry{w.value(key, unrecorded), value})
	}
	slices.SortFunc(entries, func(a, b entry) int { return slices.Compare(a.key, b.key) })
	for i := 0; i < len(entries) && !w.full(); i++ {
		e := entries[i]
		out = append(append(appendKey(out, e.key), w.value(e.value, fmt.Sprintf("%s[%s]", path, e.key))...), ',')
	}
	return out
}

// scalar returns the JSON of v, or nil if v has parts to visit.
func (w *stateWriter) scalar(v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Interface, reflect.Map, reflect.Slice}, kind) && v.IsNil():
		return []byte("null")
	case kind == reflect.Pointer && slices.Contains(w.pointers, v.Interface()):
		return w.text("[cycle]")
	}
	if text, ok := ownText(v); ok {
		if isNull(v) {
			return []byte("null")
		}
		return w.text(text)
	}
	switch kind := v.Kind(); {
	case kind == reflect.String:
		return w.text(v.String())
	case kind == reflect.Bool:
		return fmt.Append(nil, v.Bool())
	case v.CanInt():
		return fmt.Append(nil, v.Int())
	case v.CanUint():
		return fmt.Append(nil, v.Uint())
	case kind == reflect.Float32:
		return appendFloat(nil, float32(v.Float()))
	case kind == reflect.Float64:
		return appendFloat(nil, v.Float())
	case v.CanComplex():
		return w.text(fmt.Sprint(v.Complex()))
	case kind == reflect.Func, kind == reflect.Chan, kind == reflect.UnsafePointer:
		return w.text("[" + kind.String() + "]")
	case (kind == reflect.Slice || kind == reflect.Array) && v.Type().Elem() == reflect.TypeFor[byte]():
		w.partial = w.partial || v.Len() > maxShown
		return appendOpaque(nil, v.Bytes()[:min(v.Len(), maxShown)])
	}
	return nil
}

func (w *stateWriter) text(text string) []byte {
	if len(text) > maxShown {
		text, w.partial = safetext.Truncate(text, maxShown), true
	}
	if w.redacted {
		text = strings.ReplaceAll(text, personal.Erased, encrypted)
	}
	return appendText(nil, text)
}

// ownText returns the text of a type with MarshalText, and the name of an enumerated value.
func ownText(v reflect.Value) (text string, ok bool) {
	defer func() { _ = recover() }() // the methods need not support a zero value
	switch own := v.Addr().Interface().(type) {
	case encoding.TextMarshaler, encoding.TextAppender:
		if !personal.Has(v.Type()) && !roundtrip.Promoted(v.Type(), roundtrip.WriteText) {
			data, _, err := roundtrip.Text(own)
			return string(data), err == nil
		}
	case fmt.Stringer:
		if _, generated := v.Addr().Type().MethodByName("ProtoReflect"); generated || v.CanInt() || v.CanUint() {
			return own.String(), true // a protobuf message's unexported fields belong to its runtime
		}
	}
	return "", false
}

// isNull reports whether v encodes itself as JSON null, like an invalid uuid.NullUUID.
func isNull(v reflect.Value) (null bool) {
	defer func() { _ = recover() }() // the method need not support a zero value
	if !roundtrip.Has(v.Type(), roundtrip.WriteJSONValue) {
		return false
	}
	data, err := json.Marshal(v.Addr().Interface())
	return err == nil && string(data) == "null"
}
