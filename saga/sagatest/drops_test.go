package sagatest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var seenKey = saga.KeyOf(func(e saga.Event[seen]) string { return e.Payload.Key })

func askLater(to string, options ...saga.AfterOption) saga.Definition {
	when := saga.When(func(e saga.Event[given]) (string, ask) { return to, ask(e.Payload) })
	return saga.After("later", time.Minute, eventsConsumer, when, saga.Unless(seenKey), options...)
}

func awaitSeen(p *saga.Process[talk]) {
	p.Steps = []saga.Step[talk]{{Name: "seen", Do: saga.Wait[talk](), Earlier: saga.CountEarlier, Succeeded: p.Steps[1].Succeeded, Deadline: time.Hour, NothingToUndo: "only waits"}}
}

func TestFailOnDrops(t *testing.T) {
	t.Parallel()
	type scenario = *sagatest.Scenario
	byText := saga.KeyedBy(saga.KeyOf(func(e saga.Event[given]) string { return e.Payload.Text }))
	waits := defineTalk(awaitSeen)
	ends := defineTalk(func(p *saga.Process[talk]) {
		awaitSeen(p)
		p.Completed = saga.Command[talk]{}
	})
	each := defineTalk(func(p *saga.Process[talk]) {
		p.Start = saga.StartOnEach(func(saga.Event[asked]) talk { return talk{} })
		p.Steps = p.Steps[:1]
		p.Completed = saga.Command[talk]{}
	})
	for name, c := range map[string]struct {
		def  saga.Definition
		run  func(scenario)
		want string
	}{
		"an instance each": {each, func(s scenario) { s.Given(asked{}, given{}).ThenCompleted().Given(asked{}).ThenAwaits("first") }, ""},
		"skipped despite a key": {askLater("", saga.KeyedBy(saga.KeyOf(func(saga.Event[given]) string { return "a" }))), func(s scenario) {
			s.Given(given{})
		}, "not a start event"},
		"cancelled by its key": {askLater("ada", byText), func(s scenario) { s.Given(given{"a"}, seen{"a"}).ThenCompleted() }, ""},
		"key after a spread": {askLater("ada", saga.Spread(time.Minute), byText), func(s scenario) {
			s.Given(given{"a"}).After(time.Minute).ThenNothing().After(time.Minute).ThenSends(ask{"a"})
		}, ""},
		"key of another event": {askLater("ada", saga.KeyedBy(seenKey)), func(scenario) {}, "KeyedBy has a key of sagatest_test.seen"},
		"old answer": {waits, func(s scenario) {
			s.In("eye-7").Given(seen{"1"}).After(5 * time.Hour).In("talk-1").When(asked{}).ThenCompleted()
		}, ""},
		"answer in the same stream": {waits, func(s scenario) { s.Given(seen{"1"}, asked{}).ThenCompleted() }, ""},
		"answer between two runs":   {ends, func(s scenario) { s.Given(asked{}, seen{"1"}, seen{"1"}, asked{}) }, "meant for an earlier run"},
		"answer without a start":    {waits, func(s scenario) { s.Given(seen{"1"}) }, "no instance has started"},
	} {
		got := failureOutput(t, c.def, func(s scenario) { c.run(s.FailOnDrops()) })
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got the failure %q, want %q", name, got, c.want)
		}
	}
}

func TestEarlierAnswersCountOnlyAsDeclared(t *testing.T) {
	t.Parallel()
	remind := func(earlier saga.EarlierAnswers) saga.Definition {
		when := saga.When(func(saga.Event[given]) (string, ask) { return "1", ask{} })
		return saga.After("later", time.Minute, eventsConsumer, when, saga.Unless(seenKey.Earlier(earlier)))
	}
	sagatest.For(t, remind(saga.CountEarlier)).Given(seen{"1"}, given{}).ThenCompleted()
	sagatest.For(t, remind(saga.IgnoreEarlier)).Given(seen{"1"}, given{}).After(time.Minute).ThenSends(ask{})
	wantOutput(t, "undeclared", failureOutput(t, remind(0), func(s scenario) { s.Given(seen{"1"}, given{}) }), "stuck", ".Earlier(saga.CountEarlier)")
	wantOutput(t, "invalid", failureOutput(t, remind(7), func(scenario) {}), "has Earlier(7)")
	for earlier, want := range map[saga.EarlierAnswers]bool{0: true, saga.IgnoreEarlier: false} {
		parts, err := flow.PartsOf(remind(earlier))
		if asked := strings.Contains(fmt.Sprint(parts.Questions), "preceded the start event"); err != nil || asked != want {
			t.Errorf("Earlier(%d): got the questions %+v and %v", earlier, parts.Questions, err)
		}
	}
}
