package aggregatetest_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
)

func TestWorkScenarioReportsWrongExpectations(t *testing.T) {
	t.Parallel()
	var (
		s     *aggregatetest.WorkScenario
		lamps *aggregate.Repository[lamp, event]
	)
	on := func(id string) aggregatetest.Events { return aggregatetest.In(lamps, id, switched{On: true, At: noon}) }
	turnOnBoth := func(w *aggregate.Work) error {
		if err := lamps.In(w, "a").Decide(turnOn); err != nil {
			return err
		}
		return lamps.In(w, "b").Decide(turnOn)
	}
	off := func(id string) aggregatetest.Events { return aggregatetest.In(lamps, id, switched{}) }
	for _, test := range []struct {
		name, want string
		run        func()
	}{
		{"success", "", func() {
			s.Given(off("a")).When(turnOnBoth).Then(on("b"), on("a")).When(turnOnBoth).ThenError(errAlready)
		}},
		{"refusal writes nothing", "", func() {
			s.Given(on("b")).When(turnOnBoth).ThenError(errAlready).Given(off("b")).When(turnOnBoth).Then(on("a"), on("b"))
		}},
		{"other payload", "events differ", func() { s.When(turnOnBoth).Then(on("a"), off("b")) }},
		{"other stream", "lamp-c", func() { s.When(turnOnBoth).Then(on("a"), on("c")) }},
		{"unexpected events", "lamp.switched", func() { s.When(turnOnBoth).Then() }},
		{"unexpected refusal", "on already", func() { s.Given(on("a")).When(turnOnBoth).Then() }},
		{"unexpected success", "got the error <nil>", func() { s.When(turnOnBoth).ThenError(errAlready) }},
		{"nil target", "got the error <nil>", func() { s.When(turnOnBoth).ThenError(nil) }},
		{"other error", "on already", func() { s.Given(on("a")).When(turnOnBoth).ThenError(aggregate.ErrExists) }},
		{"foreign event", "Given: lamp-a: string is not an event", func() { s.Given(aggregatetest.In(lamps, "a", "on")) }},
		{"no When", "call When first", func() { s.Then() }},
		{"no Then", "last When was not checked", func() { s.When(turnOnBoth) }},
		{"two Whens", "previous When was not checked", func() { s.When(turnOnBoth).When(turnOnBoth) }},
	} {
		f, done := &fakeTB{}, make(chan struct{})
		go func() {
			defer close(done)
			s = aggregatetest.ForWork(f)
			lamps = aggregate.NewRepository(s.Store(), lampType)
			test.run()
		}()
		<-done
		f.cleanups[0]()
		if got := f.text.String(); f.failed != (test.want != "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: got failure %q, want %q", test.name, got, test.want)
		}
	}
}
