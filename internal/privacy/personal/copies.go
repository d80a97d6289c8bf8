package personal

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// minCopy is the shortest text that counts as a copy. Shorter ones, such as a house number, match by chance.
const minCopy = 8

// HasValue reports whether text is the value of a personal field in a marked envelope.
func HasValue(marked []byte, text string) bool {
	var e envelope
	if len(text) < minCopy || !e.parse(marked) {
		return false
	}
	asJSON, _ := json.Marshal(text) // a string always encodes
	asMsgpack, _ := msgpack.Marshal(text)
	return bytes.Contains(e.secrets.rest, appendChunk(nil, asJSON)) || bytes.Contains(e.secrets.rest, appendChunk(nil, asMsgpack))
}

const copyRemedy = `would be stored unencrypted: tag it privacy:"personal" and the person's ID privacy:"subject", or tag it privacy:"public"`

// CheckNames reports the untagged fields of t that have the name and type of a personal field of events. It does not
// distinguish a type from pointers to it or slices of it, nor one string type from another.
func CheckNames(t reflect.Type, events []reflect.Type) (errs []error) {
	type field struct {
		name   string
		goType reflect.Type
	}
	owners, seen := map[field]reflect.Type{}, map[reflect.Type]bool{}
	for _, event := range events {
		walkFields(event, seen, func(owner reflect.Type, f reflect.StructField) bool {
			if roleOf(f) == RolePersonal {
				owners[field{f.Name, valueType(f.Type)}] = owner
			}
			return true
		})
	}
	walkFields(t, map[reflect.Type]bool{}, func(owner reflect.Type, f reflect.StructField) bool {
		if source := owners[field{f.Name, valueType(f.Type)}]; source != nil && roleOf(f) == "" {
			errs = append(errs, fmt.Errorf("field %s.%s is personal in %s, but %s", owner, f.Name, source, copyRemedy))
		}
		return roleOf(f) == ""
	})
	return errs
}

func valueType(t reflect.Type) reflect.Type {
	for (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) && t.Name() == "" {
		t = t.Elem()
	}
	if t.Kind() == reflect.String {
		return reflect.TypeFor[string]()
	}
	return t
}

// FirstFilled returns the first of the named fields that has a value in v and no tag, or "".
func FirstFilled(v any, names []string) (found string) {
	roundtrip.Walk(reflect.ValueOf(v), func(v reflect.Value, at roundtrip.Path) bool {
		f := fieldAt(at)
		if found == "" && f != nil && slices.Contains(names, f.Name) && roleAt(at) == "" && !v.IsZero() && !(v.Kind() == reflect.String && IsErased(v.String())) {
			found = nameOf(f)
		}
		return found == "" && !roundtrip.HasScalarElements(v.Type())
	})
	return found
}

// roleOf returns the role of f. A field that no codec stores counts as public.
func roleOf(f reflect.StructField) Role {
	if !f.IsExported() && !f.Anonymous {
		return RolePublic
	}
	if _, tagged := f.Tag.Lookup("privacy"); !tagged {
		return ""
	}
	tag, _ := ParseTag(f) // another library's tag has no role
	return tag.Role
}

// CheckCopies reports an untagged field of outputs that contains a personal string of input or outputs. It does not find
// short or transformed strings, or other types. The error names fields and no value.
func CheckCopies(input any, outputs ...any) (err error) {
	var sources sourceIndex
	for _, v := range append([]any{input}, outputs...) {
		if Has(reflect.TypeOf(v)) {
			walkStrings(v, func(text string, at roundtrip.Path) {
				if len(text) >= minCopy && roleAt(at) == RolePersonal && !IsErased(text) {
					sources.add(text, fieldAt(at))
				}
			})
		}
	}
	for i := 0; i < len(outputs) && len(sources.fields) > 0; i++ {
		walkStrings(outputs[i], func(text string, at roundtrip.Path) {
			if err != nil || len(text) < minCopy || roleAt(at) != "" {
				return
			}
			if source := sources.find(text); source != nil {
				err = fmt.Errorf("field %s has the personal value of %s, and %s", nameOf(fieldAt(at)), nameOf(source), copyRemedy)
			}
		})
	}
	return err
}

// sourceIndex finds personal strings in texts. The cost of a search does not grow with the number of strings.
type sourceIndex struct {
	fields  map[string]*roundtrip.Field // by string
	lengths map[string][]int            // of the strings, by their first minCopy bytes
}

func (x *sourceIndex) add(value string, field *roundtrip.Field) {
	if x.fields == nil {
		x.fields, x.lengths = map[string]*roundtrip.Field{}, map[string][]int{}
	}
	x.fields[value] = field
	if start := value[:minCopy]; !slices.Contains(x.lengths[start], len(value)) {
		x.lengths[start] = append(x.lengths[start], len(value))
	}
}

// find returns the field of a string that text contains, or nil.
func (x *sourceIndex) find(text string) *roundtrip.Field {
	const few = 16 // it is faster to search for each of these
	if len(x.fields) <= few {
		for value, field := range x.fields {
			if strings.Contains(text, value) {
				return field
			}
		}
		return nil
	}
	for ; len(text) >= minCopy; text = text[1:] {
		for _, n := range x.lengths[text[:minCopy]] {
			if field := x.fields[text[:min(n, len(text))]]; field != nil {
				return field
			}
		}
	}
	return nil
}

// SourceOf returns a personal string field of v that one of texts was copied from, or "" if there is none. A short value
// counts only if it is the whole text and nothing else explains it: it is no number, and no other field has it.
func SourceOf(v any, texts []string) (source string) {
	if !Has(reflect.TypeOf(v)) {
		return ""
	}
	public := map[string]bool{}
	walkStrings(v, func(value string, at roundtrip.Path) { public[value] = public[value] || roleAt(at) != RolePersonal })
	walkStrings(v, func(value string, at roundtrip.Path) {
		copied := func(text string) bool {
			if len(value) >= minCopy {
				return strings.Contains(text, value)
			}
			return text == value && !public[value] && strings.Trim(value, "0123456789") != ""
		}
		if source == "" && roleAt(at) == RolePersonal && slices.ContainsFunc(texts, copied) {
			source = nameOf(fieldAt(at))
		}
	})
	return source
}

// Holds reports whether v has personal fields or invalid privacy tags. Unlike [Has], it also looks inside interface
// values.
func Holds(v any) (found bool) {
	roundtrip.Walk(reflect.ValueOf(v), func(v reflect.Value, _ roundtrip.Path) bool {
		found = found || !surveyOf(v.Type()).plain()
		return !found && !roundtrip.HasScalarElements(v.Type())
	})
	return found
}

func walkStrings(root any, visit func(text string, at roundtrip.Path)) {
	roundtrip.Walk(reflect.ValueOf(root), func(v reflect.Value, at roundtrip.Path) bool {
		if v.Kind() == reflect.String {
			visit(v.String(), at)
		}
		return !roundtrip.HasScalarElements(v.Type())
	})
}

// roleAt returns the role that covers a value: that of the outermost field on its path that has one.
func roleAt(path roundtrip.Path) Role {
	for _, step := range path {
		if step.Field == nil {
			continue
		}
		if role := roleOf(step.Field.StructField); role != "" {
			return role
		}
	}
	return ""
}

// fieldAt returns the innermost field on a path, or nil.
func fieldAt(path roundtrip.Path) *roundtrip.Field {
	for _, step := range slices.Backward(path) {
		if step.Field != nil {
			return step.Field
		}
	}
	return nil
}

func nameOf(f *roundtrip.Field) string {
	if f == nil {
		return ""
	}
	return f.Owner.String() + "." + f.Name
}
