package upcast

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// splitPath returns the field names in a dotted path, such as "Lines[].Price". It ignores "[]" after a name, and reads
// `\.` as a dot inside a name.
func splitPath(path string) []string {
	names := strings.Split(strings.ReplaceAll(path, `\.`, "\x00"), ".")
	for i, name := range names {
		for strings.HasSuffix(name, "[]") {
			name = strings.TrimSuffix(name, "[]")
		}
		names[i] = strings.ReplaceAll(name, "\x00", ".")
	}
	return names
}

// storedField is the field that a Rename or Drop step changes. It is identified by its struct type and not by a path,
// because a change to a struct affects every use of the struct: in other fields, in recursive types and in the input
// types of earlier steps.
type storedField struct {
	owner reflect.Type
	name  string
}

// addFieldSteps adds the Rename and Drop steps of one version to v, which already has those of all later versions.
func (c *Chain) addFieldSteps(v *version, steps []Step) error {
	later := v.renames
	v.renames = Renames{}
	for owner, names := range later {
		v.renames[owner] = maps.Clone(names)
	}
	var errs []error
	var order []storedField
	declared := map[storedField][]Step{}
	for _, s := range steps {
		f, index, err := c.resolve(v, later, s)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s, err))
		}
		if err != nil || f.owner == nil {
			continue
		}
		for _, other := range declared[f] {
			if slices.Equal(splitPath(other.Path), splitPath(s.Path)) || !slices.Equal(v.renames[f.owner][f.name], index) {
				errs = append(errs, fmt.Errorf("%s and %s both change field %q of %s: remove one, or use Upcast", other, s, f.name, f.owner))
			}
		}
		if v.renames[f.owner] == nil {
			v.renames[f.owner] = map[string][]int{}
		}
		v.renames[f.owner][f.name] = index
		declared[f], order = append(declared[f], s), append(order, f)
	}
	for _, f := range order {
		// If the struct still has a field with the old name and is used at several paths, a step for one path would
		// also change the others. The step must then be declared for every path.
		reused, _ := c.field(f.owner, f.name, later)
		if reused != nil && !slices.Equal(reused, v.renames[f.owner][f.name]) && len(declared[f]) < c.countUses(f.owner, v.goType, map[reflect.Type]bool{}) {
			errs = append(errs, fmt.Errorf("%s: %s still has a field %q and is used in several places: declare the step for each place, or use Upcast", declared[f][0], f.owner, f.name))
		}
	}
	return errors.Join(errs...)
}

// resolve returns the stored field that s changes, and the index of the Go field that receives its value. f.owner is
// nil if the step has no effect on decoding, for example because a parent field is dropped.
func (c *Chain) resolve(v *version, later Renames, s Step) (f storedField, index []int, err error) {
	path := splitPath(s.Path)
	if slices.Contains(path, "") {
		return f, nil, errors.New(`the path has an empty name: write stored field names, as in "Lines.Price"`)
	}
	if _, ok := c.codecFor(v.goType).(FieldCodec); !ok {
		if s.Kind == Rename {
			err = fmt.Errorf("the codec of %s cannot rename fields: use Upcast", c.Codec().ContentType())
		}
		return f, nil, err
	}
	parents, name := path[:len(path)-1], path[len(path)-1]
	owner, err := c.structAt(v, parents)
	f = storedField{owner, name}
	if owner == nil || s.Kind == Drop {
		return f, nil, err
	}
	to := splitPath(s.To)
	newParents, newName := to[:len(to)-1], to[len(to)-1]
	if len(newParents) > 0 && !slices.Equal(newParents, parents) {
		return f, nil, fmt.Errorf("a field cannot move to another struct: pass only the new name %q, or use Upcast", newName)
	}
	index, known := c.field(owner, newName, later)
	if !known {
		return f, nil, c.missingFieldError(owner, parents, newName, "pass the old name first, then the new one")
	}
	return f, index, nil
}

// structAt returns the struct type at a stored path, or nil if a step drops it.
func (c *Chain) structAt(v *version, path []string) (reflect.Type, error) {
	for t, i := v.goType, 0; ; i++ {
		owner, _ := c.fields(t)
		if owner == nil {
			return nil, fmt.Errorf("%s is not stored as named fields: correct the path, or use Upcast", t)
		}
		if i == len(path) {
			return owner, nil
		}
		index, known := c.field(owner, path[i], v.renames)
		if !known {
			return nil, c.missingFieldError(owner, path[:i], path[i], "correct the path")
		}
		if index == nil {
			return nil, nil
		}
		t = owner.FieldByIndex(index).Type
	}
}

func (c *Chain) fields(t reflect.Type) (reflect.Type, map[string]Field) {
	if codec, ok := c.codecFor(t).(FieldCodec); ok {
		return codec.Fields(t)
	}
	return nil, nil
}

// field finds a field of owner by a former name, its stored name or its Go name.
func (c *Chain) field(owner reflect.Type, name string, renames Renames) (index []int, known bool) {
	if index, ok := renames[owner][name]; ok {
		return index, true
	}
	_, fields := c.fields(owner)
	if f, ok := fields[name]; ok {
		return f.Index, true
	}
	goField, _ := owner.FieldByName(name)
	candidates := [][]int{goField.Index}
	for _, codec := range c.codecs[1:] {
		if codec, ok := codec.(FieldCodec); ok {
			_, others := codec.Fields(owner)
			candidates = append(candidates, others[name].Index)
		}
	}
	for _, index := range candidates {
		if nameOf(fields, index) != "" {
			return index, true
		}
	}
	return nil, false
}

// nameOf returns the stored name of the field at index, or "" if it is not stored.
func nameOf(fields map[string]Field, index []int) string {
	for _, f := range fields {
		if slices.Equal(f.Index, index) {
			return f.Name
		}
	}
	return ""
}

// missingFieldError returns the error for a step that names a field that owner lacks. The error first suggests adding another
// step, because a step that is already deployed must not be edited.
func (c *Chain) missingFieldError(owner reflect.Type, parents []string, name, remedy string) error {
	_, fields := c.fields(owner)
	path := append(slices.Clone(parents), name)
	for i := range path {
		path[i] = strings.ReplaceAll(path[i], ".", `\.`)
	}
	later := fmt.Sprintf("%d, %q", c.steps[len(c.steps)-1].From+1, strings.Join(path, "."))
	return fmt.Errorf(`%s has no stored field %q, only %q: if it has changed since, keep this step and add RenameField(%s, "NewName") or DropField(%s); otherwise %s`,
		owner, name, slices.Sorted(maps.Keys(fields)), later, later, remedy)
}

// countUses returns the number of paths in t at which the struct type wanted occurs. It descends into a recursive type
// only once.
func (c *Chain) countUses(wanted, t reflect.Type, entered map[reflect.Type]bool) (n int) {
	owner, fields := c.fields(t)
	if owner == wanted {
		n++
	}
	if owner == nil || entered[owner] {
		return n
	}
	entered[owner] = true
	defer delete(entered, owner)
	for name, f := range fields {
		if name == f.Name {
			n += c.countUses(wanted, owner.FieldByIndex(f.Index).Type, entered)
		}
	}
	return n
}

// FieldAt returns the name of the field that receives a stored value, after the declared renames. The value was written
// by codec in the schema version stored, and path lists its field names from the root. The result names a field of the
// type that [Chain.TypeAt] returns, or of a struct within that type.
//
// For example, with RenameField(1, "Lines.Cost", "Price"), the path ["Lines", "Cost"] of version 1 gives "Price". A
// field that no step renames keeps its name. kept is false if a step drops the field or one of its parents.
func (c *Chain) FieldAt(codec Codec, stored int, path []string) (name string, kept bool) {
	last := path[len(path)-1]
	named, ok := codec.(FieldCodec)
	v := c.at(stored)
	if !ok {
		return last, !slices.ContainsFunc(c.steps, func(s Step) bool {
			dropped := splitPath(s.Path)
			return s.Kind == Drop && s.From >= stored && c.TypeAt(s.From) == v.goType && slices.Equal(dropped, path[:min(len(dropped), len(path))])
		})
	}
	t := v.goType
	for _, segment := range path {
		owner, fields := named.Fields(t)
		index, declared := v.renames[owner][segment]
		if !declared {
			index = fields[segment].Index
		} else if index == nil {
			return "", false
		}
		if name = nameOf(fields, index); name == "" {
			return last, true
		}
		t = owner.FieldByIndex(index).Type
	}
	return name, true
}

// TaggedFields returns the paths of the fields that are tagged personal or public, for every version. A field that may
// be stored under several names has one result per name. The caller must fill in Kind and Type.
func (c *Chain) TaggedFields() (fields []personal.Field) {
	for i := range c.versions {
		fields = c.addTagged(fields, c.versions[i].goType, personal.Field{Version: i + 1}, nil)
	}
	return fields
}

// addTagged appends the tagged fields of a value of type t. at is the location of the value, and outer lists the types
// that enclose it.
func (c *Chain) addTagged(fields []personal.Field, t reflect.Type, at personal.Field, outer []reflect.Type) []personal.Field {
	const maxRecursion = personal.ListedRounds + 1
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
			i := slices.IndexFunc(stored, func(s namedField) bool { return s.Name == f.Subject && slices.Equal(s.parent, f.parent) })
			if i < 0 {
				i = slices.IndexFunc(stored, func(s namedField) bool { return s.Name == f.Subject })
			}
			if i >= 0 {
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
	Name   string
	Type   reflect.Type
	names  []string
	parent []int // the index of the embedded struct that declares the field
}

// storedFields returns the fields of t with their stored names. It returns nil unless the codec stores t as named
// fields.
func (c *Chain) storedFields(t reflect.Type, version int) (stored []namedField) {
	owner, current := c.fields(t)
	if owner != t {
		return nil
	}
	byIndex := func(a, b Field) int { return slices.Compare(a.Index, b.Index) }
	fields := slices.CompactFunc(slices.SortedFunc(maps.Values(current), byIndex), func(a, b Field) bool { return a.Name == b.Name })
	for _, field := range fields {
		f := t.FieldByIndex(field.Index)
		f.Index = field.Index
		var names []string
		for name, other := range current {
			if slices.Equal(other.Index, f.Index) {
				names = append(names, name)
			}
		}
		if _, taken := current[f.Name]; !taken { // older payloads may use the Go name, from before the field had a tag
			names = append(names, f.Name)
		}
		for name, index := range c.at(version).renames[t] {
			if slices.Equal(index, f.Index) {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		stored = append(stored, namedField{personal.TagAt(t, f.Index), f.Name, f.Type, slices.Compact(names), f.Index[:len(f.Index)-1]})
	}
	return stored
}
