package personal

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

type member struct {
	ID    string `privacy:"subject"`
	Email string `privacy:"personal"`
}

type orderLine struct {
	Article         string
	Quantity, Cents int
}

type orderState struct {
	Buyer  member
	Placed time.Time
	Lines  []orderLine
	Note   string
}

// ring is a value that no codec can store. Each of its nodes refers to all others.
type ring struct {
	Others []*ring
	Value  any
}

func newRing(last any) *ring {
	nodes := make([]*ring, 50)
	for i := range nodes {
		nodes[i] = &ring{Others: nodes}
	}
	nodes[len(nodes)-1].Value = last
	return nodes[0]
}

func nested(v any, levels int) any {
	for range levels {
		v = map[string]any{"inner": []any{v}}
	}
	return v
}

func TestHoldsHasNoLimit(t *testing.T) {
	for name, around := range map[string]func(any) any{
		"long":   func(v any) any { return []any{make([]string, 50_000), v} },
		"deep":   func(v any) any { return nested(v, 4000) },
		"cyclic": func(v any) any { return newRing(v) },
	} {
		if !Holds(around(member{"ann", "ann@example.com"})) || Holds(around(orderLine{})) {
			t.Errorf("%s: want true only for the value with a personal field", name)
		}
	}
}

func TestCopiesAreFoundInLargeValues(t *testing.T) {
	var members []member
	for i := range 6000 {
		members = append(members, member{fmt.Sprint(i), fmt.Sprintf("member%d@example.com", i)})
	}
	for _, n := range []int{1, 101, len(members)} {
		last := members[n-1].Email
		state := orderState{Lines: make([]orderLine, 5000), Note: "write to member@example.com"}
		if err := CheckCopies(members[:n], state); err != nil {
			t.Errorf("%d members without a copy: %v", n, err)
		}
		for _, state.Note = range []string{last, "write to " + last, last + " has written"} {
			err := CheckCopies(members[:n], state)
			if err == nil || !strings.Contains(err.Error(), "personal.orderState.Note has the personal value of personal.member.Email") {
				t.Errorf("%d members and the note %q: got %v, want both fields", n, state.Note, err)
			}
		}
		if got := SourceOf(members[:n], []string{last}); got != "personal.member.Email" {
			t.Errorf("%d members: got the source %q", n, got)
		}
	}
}

func TestLateErasedValuesBecomeDistinct(t *testing.T) {
	type payload struct {
		Lines  []orderLine
		Buyers []member
	}
	original := payload{make([]orderLine, 5000), []member{{"ann", Erased}}}
	byField := DistinguishFields(original, func(field string) (uint64, bool) { return 7, field == ".Buyers.Email" })
	byText := ReplaceTexts(original, func(string) string { return WithSuffix(7) })
	want := payload{original.Lines, []member{{"ann", WithSuffix(7)}}}
	if !reflect.DeepEqual(byField, want) || !reflect.DeepEqual(byText, want) || original.Buyers[0].Email != Erased {
		t.Errorf("got %v and %v from %v, want copies with a suffix", byField.(payload).Buyers, byText.(payload).Buyers, original.Buyers)
	}
}

// BenchmarkCheckCopies measures the check that follows each reaction of a saga with personal values.
func BenchmarkCheckCopies(b *testing.B) {
	for _, lines := range []int{3, 200} {
		event := member{"ann", "ann@example.com"}
		state := orderState{Buyer: event, Placed: time.Now(), Note: "leave it at the door"}
		for i := range lines {
			state.Lines = append(state.Lines, orderLine{fmt.Sprintf("article-%05d", i), 1, 500})
		}
		b.Run(fmt.Sprint(lines, " lines"), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := CheckCopies(event, state, state.Lines[0]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
