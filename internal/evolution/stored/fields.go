package stored

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// membersOf splits an encoded struct, map or list into its encoded fields or elements. It returns nil for other values.
// For a struct, the keys of the result are the field names; for a map or list, callers must ignore the keys. codec must
// be a built-in one.
func membersOf(codec upcast.Codec, data []byte) map[string][]byte {
	form, list := codec.(shape.Splitter).Split(data)
	if form != shape.Object && form != shape.Array {
		return nil
	}
	members := map[string][]byte{}
	for m := range list {
		members[cmp.Or(m.Name, "#"+strconv.Itoa(len(members)))] = m.Value
	}
	return members
}

// findAbsent looks for fields of t, at any depth, that data lacks. An unknown stored field may have been renamed to one
// of them. It stores the most likely one in e.Absent, and the likelihood in e.Evidence.
func (e *MisreadError) findAbsent(codec upcast.FieldCodec, t reflect.Type, data []byte) {
	switch t.Kind() {
	case reflect.Pointer:
		e.findAbsent(codec, t.Elem(), data)
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, member := range membersOf(codec, data) {
			e.findAbsent(codec, t.Elem(), member)
		}
	case reflect.Struct:
		owner, fields := codec.Fields(t)
		if len(fields) == 0 {
			return
		}
		members := membersOf(codec, data)
		if members == nil {
			return
		}
		unknown := maps.Clone(members)
		maps.DeleteFunc(unknown, func(name string, _ []byte) bool { return fields[name].Index != nil || upcast.IsAnnotation(name) })
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			f, evidence := fields[name], Evidence(0)
			switch fieldType := owner.FieldByIndex(f.Index).Type; {
			case name != f.Name: // an alias
			case members[name] != nil:
				e.findAbsent(codec, fieldType, members[name])
			case !f.Omit, couldHold(codec, fieldType, unknown):
				evidence = Strong
			default:
				evidence = Weak
			}
			if evidence > e.Evidence {
				e.Absent, e.Evidence = name, evidence
			}
		}
	}
}

// couldHold reports whether one of values decodes to a non-zero value of type t. If t is an integer type, a
// floating-point value counts too.
func couldHold(codec upcast.Codec, t reflect.Type, values map[string][]byte) bool {
	fits := func(t reflect.Type, value []byte) bool {
		target := reflect.New(t)
		return codec.Unmarshal(value, target.Interface()) == nil && !target.Elem().IsZero()
	}
	integer := reflect.Zero(t).CanInt() || reflect.Zero(t).CanUint()
	for _, value := range values {
		if fits(t, value) || integer && fits(reflect.TypeFor[float64](), value) {
			return true
		}
	}
	return false
}
