package personal

import (
	"reflect"
	"testing"
	"time"
)

func TestEraseCopiesAndReachesEveryDepth(t *testing.T) {
	type (
		person struct {
			Name string `privacy:"personal"`
			Role string
		}
		address struct {
			Street *string
			Number int
		}
		event struct {
			person
			address `privacy:"personal"`
			Born    time.Time `privacy:"personal"`
			Phones  []string  `privacy:"personal"`
			List    []person
			Pair    [1]person
			ByID    map[int]*person
			None    []person
		}
	)
	build := func(text string, number int, born time.Time, phones []string) event {
		p := person{text, "owner"}
		list := make([]person, 20_000) // more values than the other walks of this package visit
		for i := range list {
			list[i] = p
		}
		return event{p, address{&text, number}, born, phones, list, [1]person{p}, map[int]*person{1: &p, 2: nil}, nil}
	}
	original := func() event { return build("Ada", 7, time.Unix(1, 0), []string{"1"}) }
	input := original()
	if !reflect.DeepEqual(Erase(input), build(Erased, 0, time.Time{}, nil)) {
		t.Error("got a result with other values than the erased ones")
	}
	if !reflect.DeepEqual(input, original()) {
		t.Error("got a changed argument, want it untouched")
	}
}
