package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// LocatePersonal implements personal.Locator.
func (p *planner) LocatePersonal(v any, data []byte) ([]personal.Value, error) {
	value, root, err := p.encodeSource(v)
	if err != nil {
		return nil, err
	}
	l := locator{personalPlan: p.personalPlanOf(root), data: data}
	err = l.walk(root, value, member{end: len(data)}, reflect.Value{})
	return l.values, err
}

// locator finds the byte ranges of personal values by walking a Go value and its encoding together.
type locator struct {
	*personalPlan
	data   []byte
	values []personal.Value
}

// member is the byte range of an encoded struct field, map value or element.
type member struct {
	name       string // set for a struct field
	start, end int
}

func (l *locator) walk(p *plan, v reflect.Value, span member, subject reflect.Value) error {
	if !personal.Has(p.typ) || bytes.Equal(l.data[span.start:span.end], l.encodeNull()) {
		return nil
	}
	if p.shape == shapePointer {
		return l.walk(p.elem, v.Elem(), span, subject)
	}
	split := msgpackMembers
	if l.json {
		split = jsonMembers
	}
	members, err := split(l.data[:span.end], span.start, p.shape)
	for i := 0; i < len(members) && err == nil; i++ {
		switch m := members[i]; p.shape {
		case shapeStruct:
			err = l.walkField(p, v, m, subject)
		case shapeMap: // the encoded order differs from the iteration order of v, so decode each value
			elem := reflect.New(p.elem.typ)
			if err = l.codec.Unmarshal(l.data[m.start:m.end], elem.Interface()); err == nil {
				err = l.walk(p.elem, elem.Elem(), m, subject)
			}
		default:
			err = l.walk(p.elem, v.Index(i), m, subject)
		}
	}
	return err
}

func (l *locator) walkField(p *plan, owner reflect.Value, m member, inherited reflect.Value) error {
	i, known := p.byName[m.name]
	if upcast.IsAnnotation(m.name) {
		return nil
	} else if !known { // the member could hold a personal value, which would stay in clear text
		return &fieldError{reason: fmt.Sprintf("%s has personal fields, but is not encoded by its fields", p.typ), remedy: "simplify its tags and embedded types"}
	}
	s := l.structs[p]
	f, subject := p.fields[i], s.subjectOf(i, owner, inherited)
	v := owner.FieldByIndex(f.index)
	if s.fields[i].Role != personal.RolePersonal {
		if err := l.walk(f.plan, v, m, subject); err != nil {
			return prependPath("."+f.goName, err)
		}
		return nil
	}
	value := personal.Value{Start: m.start, End: m.end, Subject: subjectText(subject), Erased: s.fields[i].erased}
	value.Blank = isBlank(f.plan, v) || bytes.Equal(l.data[m.start:m.end], value.Erased) ||
		s.fields[i].Unique && reflect.DeepEqual(v.Interface(), l.erasedValue(f.plan, s.fields[i], value.Subject).Interface())
	if value.Subject == "" && value.Blank {
		return nil
	}
	if err := personal.CheckSubject(value.Subject); err != nil {
		return &fieldError{path: "." + f.goName, reason: "is personal, but its subject is zero or invalid", err: err, remedy: "set the subject field"}
	}
	l.values = append(l.values, value)
	return nil
}

// subjectOf returns the subject of field i of owner: the field that its tag names, or the struct's subject, or else
// inherited.
func (s *personalStruct) subjectOf(i int, owner, inherited reflect.Value) reflect.Value {
	for _, index := range [...][]int{s.fields[i].subject, s.subject} {
		if index != nil {
			return owner.FieldByIndex(index)
		}
	}
	return inherited
}

// subjectText returns the subject v as the string that Forget takes. It returns "" if v is zero or cannot be marshaled.
func subjectText(v reflect.Value) string {
	if v = reflect.Indirect(v); !v.IsValid() || v.IsZero() {
		return ""
	}
	switch m, marshals := reflect.TypeAssert[encoding.TextMarshaler](v); {
	case marshals:
		if text, err := m.MarshalText(); err == nil {
			return string(text)
		}
		return ""
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case v.Kind() != reflect.String: // AppendText does not change the subject of a string or an integer, whose keys are stored
		if text, _, err := roundtrip.Text(v.Interface()); err == nil {
			return string(text)
		}
		return ""
	}
	return v.String()
}

// isBlank reports whether v consists only of zero and erased values.
func isBlank(p *plan, v reflect.Value) bool {
	switch p.shape {
	case shapeString:
		return v.Len() == 0 || personal.IsErased(v.String())
	case shapePointer:
		return v.IsNil() || isBlank(p.elem, v.Elem())
	case shapeMap, shapeBytes:
		return v.Len() == 0
	case shapeSlice, shapeArray:
		for i := range v.Len() {
			if !isBlank(p.elem, v.Index(i)) {
				return false
			}
		}
		return true
	case shapeStruct:
		for _, f := range p.fields {
			if !isBlank(f.plan, v.FieldByIndex(f.index)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// msgpackMembers returns the members of the map or array at data[start:].
func msgpackMembers(data []byte, start int, container shape) ([]member, error) {
	r := msgpackReader{data: data, pos: start}
	fix, code16 := byte(0x90), byte(codeArray16)
	if container == shapeStruct || container == shapeMap {
		fix, code16 = 0x80, codeMap16
	}
	n, err := r.readLength(data[start], fix, code16, 1)
	members := make([]member, n)
	for i := 0; i < n && err == nil; i++ {
		var name []byte
		switch container {
		case shapeStruct:
			name, err = r.readBytes()
		case shapeMap:
			err = r.skip(0)
		}
		if start := r.pos; err == nil {
			err = r.skip(0)
			members[i] = member{string(name), start, r.pos}
		}
	}
	return members, err
}

// jsonMembers returns the members of the object or array at data[start:].
func jsonMembers(data []byte, start int, _ shape) (members []member, err error) {
	d := json.NewDecoder(bytes.NewReader(data[start:]))
	open, err := d.Token()
	for err == nil && d.More() {
		var key json.Token
		if open == json.Delim('{') {
			if key, err = d.Token(); err != nil {
				break
			}
		}
		var value json.RawMessage
		err = d.Decode(&value)
		name, _ := key.(string)
		end := start + int(d.InputOffset())
		members = append(members, member{name, end - len(value), end})
	}
	return members, err
}

// unmarshalEnvelope implements UnmarshalFields for an envelope, which is a payload with marked or encrypted personal
// values.
func (p *planner) unmarshalEnvelope(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	plain, forgotten, err := personal.Reveal(data)
	if err != nil {
		return nil, err
	}
	if personal.IsEnvelope(plain) {
		return nil, personal.ErrTampered
	}
	dropped, err := p.codec().UnmarshalFields(plain, v, renames, report)
	if err != nil || len(forgotten) == 0 {
		return dropped, err
	}
	value, root, err := p.encodeSource(v)
	if err == nil {
		p.personalPlanOf(root).applyErasure(root, value, reflect.Value{}, forgotten)
	}
	return dropped, err
}

// applyErasure updates the decoded value v for the forgotten subjects. It sets their fields tagged "erased", erases
// values that were stored before their field was tagged, and gives unique fields their per-subject erased value.
// inherited is the subject of the enclosing struct.
func (pp *personalPlan) applyErasure(p *plan, v, inherited reflect.Value, forgotten []string) {
	switch p.shape {
	case shapePointer:
		if !v.IsNil() {
			pp.applyErasure(p.elem, v.Elem(), inherited, forgotten)
		}
	case shapeSlice, shapeArray:
		for i := range v.Len() {
			pp.applyErasure(p.elem, v.Index(i), inherited, forgotten)
		}
	case shapeMap:
		elem := reflect.New(p.elem.typ).Elem()
		for key, value := range v.Seq2() {
			elem.Set(value)
			pp.applyErasure(p.elem, elem, inherited, forgotten)
			v.SetMapIndex(key, elem)
		}
	case shapeStruct:
		s := pp.structs[p]
		for i := 0; s != nil && i < len(p.fields); i++ {
			field, subject := v.FieldByIndex(p.fields[i].index), s.subjectOf(i, v, inherited)
			switch f, tag := p.fields[i], s.fields[i]; {
			case tag.Role != personal.RoleErased && tag.Role != personal.RolePersonal:
				pp.applyErasure(f.plan, field, subject, forgotten)
			case !slices.Contains(forgotten, subjectText(subject)):
			case tag.Role == personal.RoleErased && field.Kind() == reflect.Bool:
				field.SetBool(true)
			case tag.Role == personal.RolePersonal && field.CanSet() && (tag.Unique || !isBlank(f.plan, field)):
				field.Set(pp.erasedValue(f.plan, tag, subjectText(subject)))
			}
		}
	}
}
