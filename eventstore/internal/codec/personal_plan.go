package codec

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// personalPlan describes the personal fields of one Go type, including those of nested structs.
type personalPlan struct {
	codec   upcast.Codec
	json    bool
	structs map[*plan]*personalStruct
	errs    []error
}

type personalStruct struct {
	subject []int           // index of the field tagged as subject; nil if it is inherited
	fields  []personalField // parallel to plan.fields
}

type personalField struct {
	personal.Tag
	subject        []int  // index of the subject field named in the tag, or nil
	erased         []byte // stored form of the erased value
	erasedUnquoted []byte // erased, without the quotes that the json option "string" adds
}

// CheckPersonal implements personal.Locator.
func (p *planner) CheckPersonal(t reflect.Type) error {
	root, err := p.planOf(t)
	if err != nil {
		return err
	}
	return errors.Join(p.personalPlanOf(root).errs...)
}

func (p *planner) personalPlanOf(root *plan) *personalPlan {
	if known, ok := p.personal.Load(root); ok {
		return known.(*personalPlan)
	}
	built := &personalPlan{codec: p.codec(), json: p.dialect == dialectJSON, structs: map[*plan]*personalStruct{}}
	built.add(scope{plan: root}, "", map[scope]bool{})
	p.personal.Store(root, built)
	return built
}

func (pp *personalPlan) refuse(path, reason, remedy string) {
	pp.errs = append(pp.errs, &fieldError{path: path, reason: reason, remedy: remedy})
}

// scope is a type's plan, together with whether an enclosing struct has a subject.
type scope struct {
	*plan
	hasSubject bool
}

func (pp *personalPlan) add(s scope, path string, seen map[scope]bool) {
	if s.plan == nil || seen[s] {
		return
	}
	seen[s] = true
	switch {
	case (s.shape == shapeMarshaler || s.shape == shapeWrapper) && personal.Has(s.typ), s.key != nil && personal.Has(s.key.typ):
		pp.refuse(path, fmt.Sprintf("%s has personal fields, but is encoded by its marshal methods", s.typ), "move the tag to the field that holds the whole value")
	case s.shape == shapeStruct:
		pp.addStruct(s, path, seen)
	default:
		pp.add(scope{s.elem, s.hasSubject}, path, seen)
	}
}

func (pp *personalPlan) addStruct(s scope, path string, seen map[scope]bool) {
	built := &personalStruct{fields: make([]personalField, len(s.fields))}
	pp.structs[s.plan] = built
	for i, f := range s.fields {
		if built.fields[i].Tag = personal.TagAt(s.typ, f.index); built.fields[i].Role != personal.RoleSubject {
			continue
		}
		if built.subject != nil {
			pp.refuse(path+"."+f.goName, "is a second subject", `remove its tag, and tag its values privacy:"personal,subject=`+f.goName+`"`)
		}
		built.subject, s.hasSubject = pp.subjectField(s.plan, f, f.goName, path), true
	}
	for i, f := range s.fields {
		field, fieldPath := &built.fields[i], path+"."+f.goName
		if field.Role != personal.RolePersonal && field.Role != personal.RoleErased {
			pp.add(scope{f.plan, s.hasSubject}, fieldPath, seen)
			continue
		}
		if field.Subject != "" {
			field.subject = pp.subjectField(s.plan, f, field.Subject, path)
		} else if !s.hasSubject {
			pp.refuse(fieldPath, "has no subject", `tag the field with the person's ID privacy:"subject"`)
		}
		switch {
		case field.Role == personal.RoleErased && f.plan.shape != shapeBool:
			pp.refuse(fieldPath, `is tagged "erased" but is not a bool`, `use a bool, or tag it "personal"`)
		case f.plan.reaches(hasPrivacyTags, map[*plan]bool{}):
			pp.refuse(fieldPath, "is personal and has privacy tags inside", "tag either the whole field or its parts")
		default:
			field.erasedUnquoted = pp.encodeErased(f.plan, fieldPath, nil)
			field.erased = pp.applyStringOption(s.plan, f, field.erasedUnquoted)
			if field.Unique && !pp.canBeUnique(f.plan, *field) {
				pp.refuse(fieldPath, fmt.Sprintf(`is tagged "unique", but %s has no distinct erased values`, f.plan.typ),
					"use a string, a number of at least 32 bits, a time, a UUID or bytes")
			}
		}
	}
}

func hasPrivacyTags(p *plan) bool {
	return slices.ContainsFunc(p.fields, func(f fieldPlan) bool { return personal.TagAt(p.typ, f.index).Role != "" })
}

// subjectField checks that the named field of p can be a subject, and returns its index. Embedded structs can repeat
// a Go name, so it prefers a field of the struct that declares tagged.
func (pp *personalPlan) subjectField(p *plan, tagged fieldPlan, name, path string) []int {
	path += "." + name
	i := slices.IndexFunc(p.fields, func(f fieldPlan) bool {
		return f.goName == name && slices.Equal(f.index[:len(f.index)-1], tagged.index[:len(tagged.index)-1])
	})
	if i < 0 {
		i = slices.IndexFunc(p.fields, func(f fieldPlan) bool { return f.goName == name })
	}
	if i < 0 {
		pp.refuse(path, "is named as a subject but is not a stored field", "use the Go name of a field of the same struct")
		return nil
	}
	f := p.fields[i]
	t := f.plan.typ
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if zero := reflect.Zero(t); t.Kind() != reflect.String && !zero.CanInt() && !zero.CanUint() && !t.Implements(marshalText.iface) && !t.Implements(appendsText.iface) {
		pp.refuse(path, fmt.Sprintf("has type %s, which cannot be a subject", t), "use a string, an integer or a type with MarshalText")
	}
	if personal.TagAt(p.typ, f.index).Role == personal.RolePersonal {
		pp.refuse(path, "is both personal and a subject", "subjects are never erased, so identify the person by an opaque ID")
	}
	return f.index
}

func (pp *personalPlan) encodeNull() []byte {
	if pp.json {
		return []byte("null")
	}
	return []byte{codeNil}
}

func (pp *personalPlan) encodeString(s string) []byte {
	if pp.json {
		data, _ := json.Marshal(s) // a string always encodes
		return data
	}
	return appendText(nil, s)
}

// erasedValue returns the value that field f decodes to after subject is forgotten.
func (pp *personalPlan) erasedValue(p *plan, f personalField, subject string) reflect.Value {
	v := reflect.New(p.typ)
	_ = pp.codec.Unmarshal(personal.EncodedFor(subject, f.erasedUnquoted), v.Interface()) // encodeErased has rejected types for which this fails
	if f.Unique {
		personal.Distinguish(v.Elem(), personal.Number(subject))
	}
	return v.Elem()
}

func (pp *personalPlan) canBeUnique(p *plan, f personalField) bool {
	return !reflect.DeepEqual(pp.erasedValue(p, f, "1").Interface(), pp.erasedValue(p, f, "2").Interface())
}

// applyStringOption quotes the encoded value of f if the field has the json option "string".
func (pp *personalPlan) applyStringOption(owner *plan, f fieldPlan, data []byte) []byte {
	if pp.json && owner.quotes(f) {
		return pp.encodeString(string(data))
	}
	return data
}

// encodeErased returns the encoding of an erased value. Strings become personal.Erased, and other values become zero.
// Where possible, a pointer points to an erased value, so that an erasure does not introduce nil pointers. outer lists
// the enclosing structs, to stop at recursive types.
func (pp *personalPlan) encodeErased(p *plan, path string, outer []*plan) []byte {
	switch {
	case slices.Contains(outer, p):
		return pp.encodeNull()
	case p.shape == shapeString && p.typ != reflect.TypeFor[json.Number]():
		return pp.encodeString(personal.Erased)
	case p.shape == shapeStruct:
		return pp.encodeErasedStruct(p, path, append(outer, p))
	case p.shape == shapePointer && (p.elem.shape == shapeString || p.elem.shape == shapeStruct):
		return pp.encodeErased(p.elem, path, outer)
	}
	t := p.typ
	if p.shape == shapePointer {
		t = t.Elem()
	}
	if zero := pp.encodeIfDecodable(p, func() ([]byte, error) { return pp.codec.Marshal(reflect.New(t).Interface()) }); zero != nil {
		return zero
	}
	if pp.encodeIfDecodable(p, func() ([]byte, error) { return pp.encodeNull(), nil }) == nil {
		pp.refuse(path, fmt.Sprintf("cannot be erased, because %s decodes neither null nor its zero value", t), "use a pointer")
	}
	return pp.encodeNull()
}

// encodeIfDecodable returns the result of encode if it can be decoded with p, and nil otherwise. It recovers from
// panics, because marshal methods may panic on a zero value.
func (pp *personalPlan) encodeIfDecodable(p *plan, encode func() ([]byte, error)) []byte {
	defer func() { _ = recover() }()
	data, err := encode()
	if err != nil || pp.codec.Unmarshal(data, reflect.New(p.typ).Interface()) != nil {
		return nil
	}
	return data
}

func (pp *personalPlan) encodeErasedStruct(p *plan, path string, outer []*plan) []byte {
	open, colon, comma, end := appendLen(nil, len(p.fields), 0x80, 16, codeMap16), "", "", ""
	if pp.json {
		open, colon, comma, end = []byte("{"), ":", ",", "}"
	}
	members := make([][]byte, len(p.fields))
	for i, f := range p.fields {
		members[i] = slices.Concat(pp.encodeString(f.name), []byte(colon), pp.applyStringOption(p, f, pp.encodeErased(f.plan, path+"."+f.goName, outer)))
	}
	return slices.Concat(open, bytes.Join(members, []byte(comma)), []byte(end))
}
