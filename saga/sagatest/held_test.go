package sagatest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestHeldEvents(t *testing.T) {
	t.Parallel()
	type scenario = *sagatest.Scenario
	keepsFirst := defineTalk(func(p *saga.Process[talk]) { p.Start = p.Start.KeepFirst() })
	for name, c := range map[string]struct {
		def  saga.Definition
		run  func(scenario)
		want string
	}{
		"second start":         {definition, func(s scenario) { s.Given(asked{}, asked{}) }, "saga.StartOnEach"},
		"checked second start": {definition, func(s scenario) { s.Given(asked{}, asked{}).ThenHolds(asked{}).ThenAwaits("first") }, ""},
		"first is kept":        {keepsFirst, func(s scenario) { s.Given(asked{}, asked{}).ThenAwaits("first") }, ""},
		"nothing is held":      {keepsFirst, func(s scenario) { s.Given(asked{}, asked{}).ThenHolds(asked{}) }, "is not held"},
		"different command":    {askLater("ada"), func(s scenario) { s.Given(given{"a"}, given{"b"}) }, "held: sagatest_test.given{Text:b}"},
		"equal command":        {askLater("ada"), func(s scenario) { s.Given(given{"a"}, given{"a"}) }, "saga.KeyedBy"},
		"one reminder": {askLater("ada", saga.KeepFirst()), func(s scenario) {
			s.Given(given{"a"}, given{"b"}).After(time.Minute).ThenSends(ask{"a"})
		}, ""},
		"after the first was sent": {askLater("ada", saga.HoldSecond()), func(s scenario) {
			s.Given(given{"a"}).After(time.Minute).ThenSends(ask{"a"}).WhenKeyed(given{"a"})
		}, "saga.KeyedBy"},
		"retry": {askLater("ada"), func(s scenario) {
			s.Given(given{"a"}, given{"b"}, seen{"ada"}).After(time.Hour).WhenHeldStarts().ThenSends(ask{"b"})
		}, ""},
		"early retry":   {askLater("ada"), func(s scenario) { s.Given(given{"a"}, given{"b"}).WhenHeldStarts() }, "the retry is refused"},
		"no target":     {askLater("", saga.KeepFirst()), func(s scenario) { s.Given(given{"a"}) }, "returned no target"},
		"contradiction": {askLater("ada", saga.KeepFirst(), saga.HoldSecond()), func(scenario) {}, "contradict"},
	} {
		got := failureOutput(t, c.def, c.run)
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got the failure %q, want %q", name, got, c.want)
		}
	}
}
