package wire

import (
	"reflect"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// maxFieldDepth limits how deeply [Fields] descends into nested types.
const maxFieldDepth = 12

// customSuffix is the suffix of a path whose JSON structure is unknown, for example because its type has UnmarshalJSON.
const customSuffix = ": custom"

// Fields lists the paths and JSON kinds in a jsonb column of type t, such as "lines[].text: string". The texts are
// stored, and must not change. Names are in lower case, because decoding ignores case.
func Fields(column string, t reflect.Type) []string { return fieldsAt(column, t, nil) }

func fieldsAt(path string, t reflect.Type, outer []reflect.Type) []string {
	if slices.Contains(outer, t) || len(outer) > maxFieldDepth {
		return []string{path + customSuffix}
	}
	if t.Kind() == reflect.Pointer && t.Name() == "" {
		return fieldsAt(path, t.Elem(), outer)
	}
	outer = append(outer, t)
	switch kind := t.Kind(); {
	case roundtrip.Has(t, roundtrip.ReadJSONValue) || kind == reflect.Pointer:
		return []string{path + customSuffix}
	case roundtrip.Has(t, roundtrip.UnmarshalText), kind == reflect.String, kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return []string{path + ": string"}
	case kind == reflect.Bool:
		return []string{path + ": boolean"}
	case kind == reflect.Slice, kind == reflect.Array:
		return fieldsAt(path+"[]", t.Elem(), outer)
	case kind == reflect.Map:
		return fieldsAt(path+".*", t.Elem(), outer)
	case kind != reflect.Struct:
		return []string{path + ": number"}
	}
	fields := []string{path + ": object"}
	for f := range roundtrip.JSONFields(t) {
		if f.Inlined() != nil {
			fields = append(fields, fieldsAt(path, f.Type, outer)[1:]...)
		} else if f.IsExported() && !f.Skipped {
			fields = append(fields, fieldsAt(path+"."+strings.ToLower(f.Key()), f.Type, outer)...)
		}
	}
	return fields
}

// LostFields compares two results of [Fields]. It returns the stored fields that the current type would not decode.
func LostFields(stored, current []string) []string {
	covers := func(a, b string) bool {
		path, isCustom := strings.CutSuffix(a, customSuffix)
		rest, below := strings.CutPrefix(b, path)
		return isCustom && below && strings.IndexAny(rest, ".[:") == 0
	}
	return slices.DeleteFunc(slices.Clone(stored), func(s string) bool {
		return slices.ContainsFunc(current, func(c string) bool { return c == s || covers(c, s) || covers(s, c) })
	})
}
