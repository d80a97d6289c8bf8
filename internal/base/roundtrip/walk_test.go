package roundtrip

import (
	"reflect"
	"testing"
	"time"
)

type (
	definedTime time.Time
	hiddenTime  struct{ At time.Time }
	otherTime   struct{ Since time.Time }
	everyPlace  struct {
		hiddenTime
		*otherTime
		Pointer *time.Time
		Array   [1]time.Time
		Lists   [][]time.Time
		Values  map[string]time.Time
		Keys    map[time.Time]time.Time
		Any     any
		Defined definedTime
		Deep    any
	}
)

func everyPlaceWith(t time.Time) everyPlace {
	var deep any = t
	for range 100 {
		deep = []any{deep}
	}
	return everyPlace{
		hiddenTime{t}, &otherTime{t}, &t, [1]time.Time{t}, [][]time.Time{{t}}, map[string]time.Time{"a": t, "b": t},
		map[time.Time]time.Time{t: t, t.Add(time.Hour): t}, hiddenTime{t}, definedTime(t), deep,
	}
}

func TestWalkAndEditEnterTheSamePlaces(t *testing.T) {
	first, second := time.Unix(1000, 0), time.Unix(2000, 0)
	if times := Times(everyPlaceWith(first)); len(times) != 14 {
		t.Errorf("got %d times, want 14: %v", len(times), times)
	}
	original := everyPlaceWith(first)
	if got := WithTimes(original, Times(everyPlaceWith(second))); !reflect.DeepEqual(got, everyPlaceWith(second)) {
		t.Errorf("got %v, want only the second time", Times(got))
	}
	if !reflect.DeepEqual(original, everyPlaceWith(first)) {
		t.Errorf("the edit has changed the original to %v", Times(original))
	}
}

func TestWalksEndInCycles(t *testing.T) {
	type vertex struct {
		Edges map[int]any
		N     int
	}
	edges := map[int]any{}
	for n := range 30 {
		edges[n] = &vertex{edges, n}
	}
	for name, walk := range map[string]func(reflect.Value, func(reflect.Value, Path) bool){"Walk": Walk, "Edit": Edit} {
		seen, root := map[int]bool{}, edges
		walk(reflect.ValueOf(&root).Elem(), func(v reflect.Value, _ Path) bool {
			if found, ok := v.Interface().(vertex); ok {
				seen[found.N] = true
			}
			return true
		})
		if len(seen) != len(edges) {
			t.Errorf("%s has visited %d of %d vertices", name, len(seen), len(edges))
		}
	}
}
