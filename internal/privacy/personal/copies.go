package personal

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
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

// CheckNames reports the untagged fields of t that have the name and type of a personal field of events.
func CheckNames(t reflect.Type, events []reflect.Type) (errs []error) {
	type field struct {
		name   string
		goType reflect.Type
	}
	owners, seen := map[field]reflect.Type{}, map[reflect.Type]bool{}
	for _, event := range events {
		walkFields(event, seen, func(owner reflect.Type, f reflect.StructField) bool {
			if roleOf(f) == RolePersonal {
				owners[field{f.Name, f.Type}] = owner
			}
			return true
		})
	}
	walkFields(t, map[reflect.Type]bool{}, func(owner reflect.Type, f reflect.StructField) bool {
		if source := owners[field{f.Name, f.Type}]; source != nil && roleOf(f) == "" {
			errs = append(errs, fmt.Errorf("field %s.%s is personal in %s, but %s", owner, f.Name, source, copyRemedy))
		}
		return roleOf(f) == ""
	})
	return errs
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
	const maxSources = 100
	sources := map[string]string{} // text -> field
	for _, v := range append([]any{input}, outputs...) {
		if Has(reflect.TypeOf(v)) {
			walkStrings(v, func(text, field string, role Role) {
				if role == RolePersonal && len(text) >= minCopy && !IsErased(text) && len(sources) < maxSources {
					sources[text] = field
				}
			})
		}
	}
	for i := 0; i < len(outputs) && len(sources) > 0; i++ {
		walkStrings(outputs[i], func(text, field string, role Role) {
			for value, source := range sources {
				if role == "" && err == nil && strings.Contains(text, value) {
					err = fmt.Errorf("field %s has the personal value of %s, and %s", field, source, copyRemedy)
				}
			}
		})
	}
	return err
}

// SourceOf returns a personal string field of v that one of texts was copied from, or "" if there is none. A short value
// counts only if it is the whole text and nothing else explains it: it is no number, and no other field has it.
func SourceOf(v any, texts []string) (source string) {
	if !Has(reflect.TypeOf(v)) {
		return ""
	}
	public := map[string]bool{}
	walkStrings(v, func(value, _ string, role Role) { public[value] = public[value] || role != RolePersonal })
	walkStrings(v, func(value, field string, role Role) {
		copied := func(text string) bool {
			if len(value) >= minCopy {
				return strings.Contains(text, value)
			}
			return text == value && !public[value] && strings.Trim(value, "0123456789") != ""
		}
		if source == "" && role == RolePersonal && slices.ContainsFunc(texts, copied) {
			source = field
		}
	})
	return source
}

// Holds reports whether v has personal fields or invalid privacy tags. Unlike [Has], it also looks inside interface
// values.
func Holds(v any) (found bool) {
	walkValues(v, func(v reflect.Value, _ string, _ Role) { found = found || !surveyOf(v.Type()).plain() })
	return found
}

func walkStrings(root any, visit func(text, field string, role Role)) {
	walkValues(root, func(v reflect.Value, field string, role Role) {
		if v.Kind() == reflect.String {
			visit(v.String(), field, role)
		}
	})
}

// walkValues visits the values in root with their field and the role that covers them. It stops after a fixed number
// of values, which also ends a cycle.
func walkValues(root any, visit func(v reflect.Value, field string, role Role)) {
	budget := 10_000
	var walk func(reflect.Value, string, Role)
	walk = func(v reflect.Value, field string, role Role) {
		if budget--; budget < 0 || !v.IsValid() {
			return
		}
		visit(v, field, role)
		switch v.Kind() {
		case reflect.Pointer, reflect.Interface:
			walk(v.Elem(), field, role)
		case reflect.Slice, reflect.Array, reflect.Map:
			if isBytes(v.Type()) {
				return
			}
			for key, elem := range v.Seq2() {
				walk(key, field, role)
				walk(elem, field, role)
			}
		case reflect.Struct:
			for f, value := range v.Fields() {
				if f.IsExported() || f.Anonymous {
					walk(value, v.Type().String()+"."+f.Name, cmp.Or(role, roleOf(f)))
				}
			}
		}
	}
	walk(reflect.ValueOf(root), "", "")
}
