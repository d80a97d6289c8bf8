package commandhttp

import (
	"errors"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

// filledTimes lists the times in a command that Endpoint.Fill has set, by their paths.
//
// A time that Fill takes from the clock differs in each repeat of a request, so it is left out when a reused key is
// compared. Every other field is compared. In particular, a caller's identity keeps the requests of two users apart.
type filledTimes struct {
	all       []string
	fromClock []string
}

// watchFill calls fill, which changes the command that c points to, and returns the times that it has set.
func watchFill[C any](c *C, fill func() error) (filledTimes, error) {
	if !holdsTime(reflect.TypeOf(c), map[reflect.Type]bool{}) {
		return filledTimes{}, fill()
	}
	before := map[string]time.Time{}
	mapTimes(reflect.ValueOf(*c), "", 0, func(path string, t time.Time) time.Time {
		before[path] = t
		return t
	})
	began := time.Now()
	err := fill()
	ended := time.Now()
	var filled filledTimes
	mapTimes(reflect.ValueOf(*c), "", 0, func(path string, t time.Time) time.Time {
		if t.Equal(before[path]) {
			return t
		}
		filled.all = append(filled.all, path)
		if isFromClock(t, began, ended) {
			filled.fromClock = append(filled.fromClock, path)
		}
		return t
	})
	return filled, err
}

// isFromClock reports whether t was computed from a reading of the clock between began and ended.
func isFromClock(t, began, ended time.Time) bool {
	if t != t.Round(0) { // only time.Now gives a monotonic reading
		return true
	}
	for _, unit := range []time.Duration{time.Microsecond, time.Millisecond, time.Second} {
		earliest := began.Truncate(unit)
		if t.Equal(t.Truncate(unit)) && !t.Before(earliest) && !t.After(ended.Round(unit)) {
			return true
		}
	}
	// A sum such as time.Now().UTC().Add(time.Hour) keeps the fraction of the second.
	earliest := began.Truncate(time.Microsecond)
	fraction := (time.Duration(t.Nanosecond()-earliest.Nanosecond()) + time.Second) % time.Second
	return t.Nanosecond()%int(time.Millisecond) != 0 && fraction <= ended.Round(0).Sub(earliest)
}

// send calls try with the option that leaves the times from the clock out of the comparison.
//
// If the key is reported as reused, send tries the other forms in which the same request may be stored. An earlier
// release left nothing out. A time from the request may have coincided with the clock at first. A reused key has no
// effect, so each form either finds the first outcome or fails in the same way.
func (f filledTimes) send(try func(mask bus.SendOption) error) (err error) {
	forms := [][]string{f.fromClock}
	if len(f.fromClock) > 0 {
		forms = append(forms, nil)
	}
	if len(f.all) > len(f.fromClock) {
		forms = append(forms, f.all)
	}
	for _, paths := range forms {
		err = try(withoutTimes(paths))
		if !errors.Is(err, eventstore.ErrReusedKey) {
			break
		}
	}
	return err
}

// withoutTimes returns the option that compares a command as if the times at paths were zero.
func withoutTimes(paths []string) bus.SendOption {
	if len(paths) == 0 {
		return func(*bus.Command) {}
	}
	omitted := map[string]bool{}
	for _, path := range paths {
		omitted[path] = true
	}
	mask := func(payload any) any {
		masked, _ := mapTimes(reflect.ValueOf(payload), "", 0, func(path string, t time.Time) time.Time {
			if omitted[path] {
				return time.Time{}
			}
			return t
		})
		return masked.Interface()
	}
	return func(c *bus.Command) { keydetail.SetMask(c, mask) }
}

var timeType = reflect.TypeFor[time.Time]()

// mapTimes replaces each time in the exported fields, pointers and slices of v by the result of change. It leaves v
// alone, and returns a copy if a time has changed.
func mapTimes(v reflect.Value, path string, depth int, change func(path string, t time.Time) time.Time) (_ reflect.Value, changed bool) {
	if !v.IsValid() || depth > maxDepth {
		return v, false
	}
	result := v
	switch v.Kind() {
	case reflect.Pointer:
		var elem reflect.Value
		elem, changed = mapTimes(v.Elem(), path, depth+1, change)
		if changed {
			result = reflect.New(elem.Type())
			result.Elem().Set(elem)
		}
	case reflect.Struct:
		if v.Type() == timeType {
			old := v.Interface().(time.Time)
			t := change(path, old)
			return reflect.ValueOf(t), !t.Equal(old)
		}
		for _, f := range settableFields(v.Type()) {
			field, ok := mapTimes(v.FieldByIndex(f.Index), path+"."+f.Name, depth+1, change)
			if !ok {
				continue
			}
			if !changed {
				result = reflect.New(v.Type()).Elem()
				result.Set(v)
				changed = true
			}
			result.FieldByIndex(f.Index).Set(field)
		}
	case reflect.Slice:
		if kind := v.Type().Elem().Kind(); kind != reflect.Struct && kind != reflect.Pointer {
			break
		}
		for i := range v.Len() {
			elem, ok := mapTimes(v.Index(i), path+"."+strconv.Itoa(i), depth+1, change)
			if !ok {
				continue
			}
			if !changed {
				result = reflect.AppendSlice(reflect.Zero(v.Type()), v)
				changed = true
			}
			result.Index(i).Set(elem)
		}
	}
	return result, changed
}

// settableFields returns the exported fields of t, and those that it gets from unexported embedded structs.
func settableFields(t reflect.Type) (fields []reflect.StructField) {
	for f := range t.Fields() {
		if f.IsExported() {
			fields = append(fields, f)
		} else if f.Anonymous && f.Type.Kind() == reflect.Struct {
			for _, inner := range settableFields(f.Type) {
				inner.Name = f.Name + "." + inner.Name
				inner.Index = slices.Concat(f.Index, inner.Index)
				fields = append(fields, inner)
			}
		}
	}
	return fields
}

// holdsTime reports whether [mapTimes] can find a time in a value of type t.
func holdsTime(t reflect.Type, seen map[reflect.Type]bool) bool {
	if t == timeType || seen[t] {
		return t == timeType
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return holdsTime(t.Elem(), seen)
	case reflect.Struct:
		return slices.ContainsFunc(settableFields(t), func(f reflect.StructField) bool { return holdsTime(f.Type, seen) })
	}
	return false
}
