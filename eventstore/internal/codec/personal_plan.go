package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// personalPlan says where the values of one Go type have personal fields.
type personalPlan struct {
	codec   coder
	json    bool
	structs map[*plan]*personalStruct
	faults  []error
}

type coder interface {
	Marshal(v any) ([]byte, error)
	Unmarshal(data []byte, v any) error
	UnmarshalFields(data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error)
}

type personalStruct struct {
	subject []int           // index of the field tagged as subject; nil if it is inherited
	fields  []personalField // parallel to plan.fields
}

type personalField struct {
	personal.Tag
	subject []int  // index of the field that the tag names, or nil
	erased  []byte // stored form of the erased value
	bare    []byte // the same without the quotes of the json option "string"
}

// CheckPersonal implements personal.Locator.
func (c *Msgpack) CheckPersonal(t reflect.Type) error { return c.checkPersonal(c, t) }

// CheckPersonal implements personal.Locator.
func (c *JSON) CheckPersonal(t reflect.Type) error { return c.checkPersonal(c, t) }

func (p *planner) checkPersonal(c coder, t reflect.Type) error {
	root, err := p.planOf(t)
	if err != nil {
		return err
	}
	return errors.Join(p.personalPlanOf(c, root).faults...)
}

func (p *planner) personalPlanOf(c coder, root *plan) *personalPlan {
	if known, ok := p.personal.Load(root); ok {
		return known.(*personalPlan)
	}
	made := &personalPlan{codec: c, json: p.dialect == dialectJSON, structs: map[*plan]*personalStruct{}}
	made.add(scope{plan: root}, "", map[scope]bool{})
	p.personal.Store(root, made)
	return made
}

func (pp *personalPlan) refuse(path, reason, remedy string) {
	pp.faults = append(pp.faults, &fieldError{path: path, reason: reason, remedy: remedy})
}

// scope is a type, and whether a struct around it has a subject.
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
	case (s.shape == shapeOwn || s.shape == shapeWrap) && personal.Has(s.typ), s.key != nil && personal.Has(s.key.typ):
		pp.refuse(path, fmt.Sprintf("%s has personal fields behind marshal methods", s.typ), "move the tag to the field that holds the whole value")
	case s.shape == shapeStruct:
		pp.addStruct(s, path, seen)
	default:
		pp.add(scope{s.elem, s.hasSubject}, path, seen)
	}
}

func (pp *personalPlan) addStruct(s scope, path string, seen map[scope]bool) {
	made := &personalStruct{fields: make([]personalField, len(s.fields))}
	pp.structs[s.plan] = made
	for i, f := range s.fields {
		if made.fields[i].Tag = personal.TagAt(s.typ, f.index); made.fields[i].Role != personal.RoleSubject {
			continue
		}
		if made.subject != nil {
			pp.refuse(path+"."+f.goName, "is a second subject", `remove its tag, and tag its values privacy:"personal,subject=`+f.goName+`"`)
		}
		made.subject, s.hasSubject = pp.subjectField(s.plan, f.goName, path), true
	}
	for i, f := range s.fields {
		field, here := &made.fields[i], path+"."+f.goName
		if field.Role != personal.RolePersonal && field.Role != personal.RoleErased {
			pp.add(scope{f.plan, s.hasSubject}, here, seen)
			continue
		}
		if field.Subject != "" {
			field.subject = pp.subjectField(s.plan, field.Subject, path)
		} else if !s.hasSubject {
			pp.refuse(here, "has no subject", `tag the field with the person's ID privacy:"subject"`)
		}
		switch {
		case field.Role == personal.RoleErased && f.plan.shape != shapeBool:
			pp.refuse(here, `is tagged "erased" but is not a bool`, `use a bool, or tag it "personal"`)
		case f.plan.reaches(hasPrivacyTags, map[*plan]bool{}):
			pp.refuse(here, "is personal and has privacy tags inside", "tag either the whole field or its parts")
		default:
			field.bare = pp.erased(f.plan, here, nil)
			field.erased = pp.quoted(s.plan, f, field.bare)
			if field.Unique && !pp.canBeUnique(f.plan, *field) {
				pp.refuse(here, fmt.Sprintf(`is tagged "unique", but %s has no distinct erased values`, f.plan.typ),
					"use a string, a number of at least 32 bits, a time, a UUID or bytes")
			}
		}
	}
}

func hasPrivacyTags(p *plan) bool {
	return slices.ContainsFunc(p.fields, func(f fieldPlan) bool { return personal.TagAt(p.typ, f.index).Role != "" })
}

// subjectField returns the index of the named field of p.
func (pp *personalPlan) subjectField(p *plan, name, path string) []int {
	path += "." + name
	i := slices.IndexFunc(p.fields, func(f fieldPlan) bool { return f.goName == name })
	if i < 0 {
		pp.refuse(path, "is named as a subject but is not a stored field", "use the Go name of a field of the same struct")
		return nil
	}
	f := p.fields[i]
	t := f.plan.typ
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if zero := reflect.Zero(t); t.Kind() != reflect.String && !zero.CanInt() && !zero.CanUint() && !t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		pp.refuse(path, fmt.Sprintf("has type %s, which cannot be a subject", t), "use a string, an integer or a type with MarshalText")
	}
	if personal.TagAt(p.typ, f.index).Role == personal.RolePersonal {
		pp.refuse(path, "is both personal and a subject", "subjects are never erased, so identify the person by an opaque ID")
	}
	return f.index
}

func (pp *personalPlan) null() []byte {
	if pp.json {
		return []byte("null")
	}
	return []byte{codeNil}
}

func (pp *personalPlan) text(s string) []byte {
	if pp.json {
		data, _ := json.Marshal(s) // a string always encodes
		return data
	}
	return appendText(nil, s)
}

// erasedValue returns what a field decodes to once subject is forgotten.
func (pp *personalPlan) erasedValue(p *plan, f personalField, subject string) reflect.Value {
	v := reflect.New(p.typ)
	_ = pp.codec.Unmarshal(f.bare, v.Interface()) // a type that cannot read it is refused
	if f.Unique {
		personal.Distinguish(v.Elem(), personal.Number(subject))
	}
	return v.Elem()
}

func (pp *personalPlan) canBeUnique(p *plan, f personalField) bool {
	return !reflect.DeepEqual(pp.erasedValue(p, f, "1").Interface(), pp.erasedValue(p, f, "2").Interface())
}

// quoted applies the json option "string" to the stored form of a field.
func (pp *personalPlan) quoted(owner *plan, f fieldPlan, data []byte) []byte {
	scalar := f.plan.shape <= shapeString || f.plan.shape == shapePointer && f.plan.elem.shape <= shapeString
	if pp.json && scalar && strings.Contains(owner.typ.FieldByIndex(f.index).Tag.Get("json"), ",string") {
		return pp.text(string(data))
	}
	return data
}

// erased returns the stored form of an erased value: strings are personal.Erased, and everything else is zero. Pointers
// point to an erased value where there is one, so that code which never saw nil does not meet it after an erasure.
func (pp *personalPlan) erased(p *plan, path string, outer []*plan) []byte {
	switch {
	case slices.Contains(outer, p):
		return pp.null()
	case p.shape == shapeString && p.typ != reflect.TypeFor[json.Number]():
		return pp.text(personal.Erased)
	case p.shape == shapeStruct:
		return pp.erasedStruct(p, path, append(outer, p))
	case p.shape == shapePointer && (p.elem.shape == shapeString || p.elem.shape == shapeStruct):
		return pp.erased(p.elem, path, outer)
	}
	t := p.typ
	if p.shape == shapePointer {
		t = t.Elem()
	}
	if zero := pp.readable(p, func() ([]byte, error) { return pp.codec.Marshal(reflect.New(t).Interface()) }); zero != nil {
		return zero
	}
	if pp.readable(p, func() ([]byte, error) { return pp.null(), nil }) == nil {
		pp.refuse(path, fmt.Sprintf("cannot be erased, because %s decodes neither null nor its zero value", t), "use a pointer")
	}
	return pp.null()
}

// readable returns the result of encode if it decodes as p, or else nil. Marshal methods may panic on a zero value.
func (pp *personalPlan) readable(p *plan, encode func() ([]byte, error)) []byte {
	defer func() { _ = recover() }()
	data, err := encode()
	if err != nil || pp.codec.Unmarshal(data, reflect.New(p.typ).Interface()) != nil {
		return nil
	}
	return data
}

func (pp *personalPlan) erasedStruct(p *plan, path string, outer []*plan) []byte {
	open, colon, comma, end := appendLen(nil, len(p.fields), 0x80, 16, codeMap16), "", "", ""
	if pp.json {
		open, colon, comma, end = []byte("{"), ":", ",", "}"
	}
	members := make([][]byte, len(p.fields))
	for i, f := range p.fields {
		members[i] = slices.Concat(pp.text(f.name), []byte(colon), pp.quoted(p, f, pp.erased(f.plan, path+"."+f.goName, outer)))
	}
	return slices.Concat(open, bytes.Join(members, []byte(comma)), []byte(end))
}
