package upcast

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// TaggedFields locates the personal and public fields of every version, under each name that they may be stored with.
// Kind and Type are left empty.
func (c *Chain) TaggedFields() (fields []personal.Field) {
	for i := range c.versions {
		fields = c.addTagged(fields, c.versions[i].goType, personal.Field{Version: i + 1}, nil)
	}
	return fields
}

// addTagged appends the tagged fields of a value of type t. at is the location of the value, and outer lists the types
// that enclose it.
func (c *Chain) addTagged(fields []personal.Field, t reflect.Type, at personal.Field, outer []reflect.Type) []personal.Field {
	const maxRecursion = 3
	if len(slices.DeleteFunc(slices.Clone(outer), func(o reflect.Type) bool { return o != t })) >= maxRecursion ||
		slices.Contains(outer, t) && !personal.Has(t) {
		return fields
	}
	outer = append(slices.Clip(outer), t)
	switch t.Kind() {
	case reflect.Map:
		at.Path = append(slices.Clip(at.Path), personal.AnyKey)
		fallthrough
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return c.addTagged(fields, t.Elem(), at, outer)
	}
	stored := c.storedFields(t, at.Version)
	for _, f := range stored {
		if f.Role == personal.RoleSubject {
			at.SubjectDepth, at.SubjectNames = len(at.Path), f.names
		}
	}
	for _, f := range stored {
		for _, name := range f.names {
			here := at
			here.Path, here.Public = append(slices.Clip(at.Path), name), f.Role == personal.RolePublic
			if i := slices.IndexFunc(stored, func(s namedField) bool { return s.Name == f.Subject }); i >= 0 {
				here.SubjectDepth, here.SubjectNames = len(at.Path), stored[i].names
			}
			if f.Role == personal.RolePersonal || here.Public {
				fields = append(fields, here)
			} else {
				fields = c.addTagged(fields, f.Type, here, outer)
			}
		}
	}
	return fields
}

// namedField is a field of a struct, with its privacy tag and its stored names.
type namedField struct {
	personal.Tag
	Name  string
	Type  reflect.Type
	names []string
}

// storedFields returns the fields of t with their stored names. It returns nil unless the codec stores t as named
// fields.
func (c *Chain) storedFields(t reflect.Type, version int) (stored []namedField) {
	owner, current := c.fields(t)
	if owner != t {
		return nil
	}
	for _, f := range reflect.VisibleFields(t) {
		var names []string
		for name, other := range current {
			if slices.Equal(other.Index, f.Index) {
				names = append(names, name)
			}
		}
		if len(names) == 0 {
			continue
		}
		if _, taken := current[f.Name]; !taken { // its name before a switch to json tags
			names = append(names, f.Name)
		}
		for name, index := range c.at(version).renames[t] {
			if slices.Equal(index, f.Index) {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		stored = append(stored, namedField{personal.TagAt(t, f.Index), f.Name, f.Type, slices.Compact(names)})
	}
	return stored
}
