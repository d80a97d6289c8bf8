package codec

import (
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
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
