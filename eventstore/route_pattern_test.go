package eventstore_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

func ExampleRoute_patterns() {
	route := eventstore.Route{Topic: "europe", Patterns: []string{"order.*.eu", "refund.#"}}
	for _, name := range []string{"order.placed.eu", "order.placed.us", "order.eu", "refund", "refund.paid.eu"} {
		fmt.Println(name, route.Accepts(eventstore.NewStreamID("order", "7"), eventstore.EventData{Type: name}))
	}
	// Output:
	// order.placed.eu true
	// order.placed.us false
	// order.eu false
	// refund true
	// refund.paid.eu true
}

func acceptsType(r eventstore.Route, name string) bool {
	return r.Accepts(eventstore.NewStreamID("order", "7"), eventstore.EventData{Type: name})
}

func TestRoutePatternsWithOtherFields(t *testing.T) {
	t.Parallel()
	literal := eventstore.Route{Topic: "t", Types: []string{"order.*", "#", "c#.built"}}
	wantInvalidField(t, "wildcards in Types", literal.Validate(), "")
	both := eventstore.Route{Types: []string{"refund.paid"}, Patterns: []string{"order.#"}}
	never := func(eventstore.StreamID, eventstore.EventData) bool { return false }
	for _, c := range []struct {
		route eventstore.Route
		name  string
		want  bool
	}{
		{literal, "order.*", true}, {literal, "c#.built", true}, {literal, "order.placed", false},
		{both, "refund.paid", true}, {both, "order.placed.eu", true}, {both, "Order.placed", false}, {both, "orders", false},
		{eventstore.Route{Patterns: both.Patterns, Categories: []string{"cart"}}, "order.placed", false},
		{eventstore.Route{Patterns: both.Patterns, Where: never}, "order.placed", false},
	} {
		if got := acceptsType(c.route, c.name); got != c.want {
			t.Errorf("%+v accepts %q: %t, want %t", c.route, c.name, got, c.want)
		}
	}
}

func TestRoutePatternsMalformed(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{
		"", ".", "order.", ".order", "order..eu", "order*", "order.**", "order.#eu", "order/#", " order.#", "order.>", "order.+",
		"order.pai?", "order.{paid,placed}", "order.paid,order.placed", `order\.*`, "a\x00", "\xff", strings.Repeat("a", 256),
	} {
		wantInvalidField(t, pattern, eventstore.Route{Topic: "t", Patterns: []string{"#", pattern}}.Validate(), "Route.Patterns[1]")
	}
}

func TestRoutePatternsAgreeWithRegexp(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	draw := func(choices ...string) string {
		words := make([]string, 1+random.IntN(7))
		for i := range words {
			words[i] = choices[random.IntN(len(choices))]
		}
		return strings.Join(words, ".")
	}
	toRegexp := strings.NewReplacer(".#", `(\.[^.]*)*`, ".*", `\.[^.]*`, ".", `\.`)
	for range 500 {
		pattern := draw("a", "ab", "*", "#")
		route, model := eventstore.Route{Topic: "t", Patterns: []string{pattern}}, regexp.MustCompile("^"+toRegexp.Replace("."+pattern)+"$")
		wantInvalidField(t, pattern, route.Validate(), "")
		for range 40 {
			name := draw("a", "a", "a", "ab", "ab", "ab", "", "*", "#")
			if got, want := acceptsType(route, name), model.MatchString("."+name); got != want {
				t.Fatalf("%q matches %q: %t, want %t", pattern, name, got, want)
			}
		}
	}
}

// A matcher that tried every length for each "#" would need more than 10^18 steps here.
func TestRoutePatternsWorstCaseDoesNotAllocate(t *testing.T) {
	route := eventstore.Route{Patterns: []string{strings.Repeat("#.a.", 32) + "b"}}
	e := eventstore.EventData{Type: strings.Repeat("a.", 63) + "a"}
	e.Metadata.Headers = map[string]string{upcast.ReplacesHeader: "(" + e.Type + "<a.a,a.b)"}
	accepted := false
	if n := testing.AllocsPerRun(1000, func() { accepted = route.Accepts(eventstore.StreamID{}, e) }); n != 0 || accepted {
		t.Errorf("accepted: %t with %v allocations, want false with 0", accepted, n)
	}
}
