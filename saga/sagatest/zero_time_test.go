package sagatest_test

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func TestZeroTimeIsLogged(t *testing.T) {
	t.Parallel()
	never := time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	for at, logged := range map[time.Time]bool{{}: true, time.Time{}.Add(time.Hour): true, sagatest.StartedAt: false, never: false} {
		deadline, delay := &loggingTB{TB: t}, &loggingTB{TB: t}
		process := sagatest.For(deadline, defineTalk(func(p *saga.Process[talk]) {
			p.Steps[0].Deadline = 0
			p.Steps[0].DeadlineAt = func(talk) time.Time { return at }
		})).Given(asked{})
		delayed := sagatest.For(delay, askLater("ada", saga.CountFrom(func(saga.Event[given]) time.Time { return at }))).Given(given{"a"})
		if at.Equal(never) {
			process.After(1000 * time.Hour).ThenNothing().ThenAwaits("first")
			delayed.After(1000 * time.Hour).ThenNothing()
		} else {
			process.ThenCompensated()
		}
		deadline.wantOnce(logged, `saga "talk" has let a deadline expire at once (first)`, `"never"`, `"at once"`, "saga-time-zero:talk")
		delay.wantOnce(logged, `saga "later" has made its command due at once`, `"never"`, `"at once"`, "saga-time-zero:later")
	}
}
