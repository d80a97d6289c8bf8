package limits

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
)

// scene is a limiter with a clock that only the test moves.
type scene struct {
	*limiter
	now       time.Time
	abandoned Extra
}

func (s *scene) run(tenant string, n int) {
	for range n {
		s.start(tenant, s.now)
	}
}

// call makes one attempt, which takes some time.
func (s *scene) call(tenant string, took time.Duration, answered bool) {
	s.start(tenant, s.now)
	s.now = s.now.Add(took)
	s.finish(tenant, took, answered, s.now)
}

func TestWhoGetsTheLastPlace(t *testing.T) {
	const quick, timeout = time.Millisecond, 30 * time.Second
	for name, c := range map[string]struct {
		places int
		play   func(*scene)
		tenant string
		want   time.Duration
	}{
		"a store without tenants uses all":     {2, func(s *scene) { s.run("", 1) }, "", 0},
		"nobody exceeds the limit":             {2, func(s *scene) { s.run("", 2) }, "", Never},
		"not a tenant without an answer":       {8, func(s *scene) { s.run("a", 7) }, "a", Never},
		"a new tenant":                         {8, func(s *scene) { s.run("a", 7) }, "b", 0},
		"not a second tenant that hangs":       {8, func(s *scene) { s.run("a", 6); s.run("b", 1) }, "b", Never},
		"not a tenant with abandoned calls":    {2, func(s *scene) { s.abandoned.Add("a") }, "a", abandonedPoll},
		"another beside abandoned calls":       {2, func(s *scene) { s.abandoned.Add("a") }, "b", 0},
		"the only tenant, after an answer":     {2, func(s *scene) { s.call("a", quick, true); s.run("a", 1) }, "a", 0},
		"not if another has used the limit":    {2, func(s *scene) { s.call("b", quick, true); s.call("a", quick, true); s.run("a", 1) }, "a", Never},
		"one of two busy tenants":              {3, func(s *scene) { s.run("a", 1); s.run("b", 1); s.call("a", quick, true) }, "a", 0},
		"not right after a timeout":            {2, func(s *scene) { s.call("a", timeout, false); s.run("b", 1) }, "a", giveWay * timeout},
		"after a timeout if nobody needs it":   {1, func(s *scene) { s.call("a", timeout, false) }, "a", 0},
		"not between the steps of a saga":      {1, func(s *scene) { s.call("a", timeout, false); s.call("b", quick, true) }, "a", maxQuiet},
		"after it has given way long enough":   {1, func(s *scene) { s.call("a", timeout, false); s.call("b", giveWay*timeout, true) }, "a", 0},
		"almost at once after a quick failure": {1, func(s *scene) { s.call("a", quick, false); s.call("b", quick, true) }, "a", quick},
	} {
		s := &scene{limiter: newLimiter(&stage.Limit{Concurrency: c.places}, nil), now: time.Now()}
		c.play(s)
		if got := s.placeDelay(c.tenant, Extra{}, s.abandoned, s.now); got != c.want {
			t.Errorf("%s: got a wait of %v, want %v", name, got, c.want)
		}
	}
}
