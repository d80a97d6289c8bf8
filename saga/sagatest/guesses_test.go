package sagatest_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// wantOnce checks that the log has each text once if logged is set, and is otherwise empty.
func (l *loggingTB) wantOnce(logged bool, texts ...string) {
	l.Helper()
	if !logged && l.log != "" {
		l.Errorf("got the log %q, want none", l.log)
	}
	for _, text := range texts {
		if logged && strings.Count(l.log, text) != 1 {
			l.Errorf("got the log %q, want %q once", l.log, text)
		}
	}
}

func talkFlow(start func(*saga.Effects), replied func(saga.Reply, *saga.Effects), more ...saga.Reaction[talk]) saga.Definition {
	return saga.Define(saga.Flow[talk]{
		Name: "talk", Version: 1, Events: eventsConsumer, Start: saga.StartOn(func(saga.Event[asked]) talk { return talk{} }),
		Reactions: append(more,
			saga.React(func(s talk, _ saga.Event[asked], fx *saga.Effects) talk {
				start(fx)
				return s
			}),
			saga.ReactReply(func(s talk, r saga.Reply, fx *saga.Effects) talk {
				replied(r, fx)
				return s
			})),
	})
}

func TestUnmarkedErrorOfAHandlerIsLogged(t *testing.T) {
	t.Parallel()
	declined := errors.New("declined")
	cancels := talkFlow(func(fx *saga.Effects) { fx.Send("first", "ada", ask{}) }, func(r saga.Reply, fx *saga.Effects) {
		if r.State == saga.ReplyFailed {
			fx.Send("cancel", "all", goodbye{})
		}
	})
	for _, c := range []struct {
		err            error
		logged, failed bool
	}{{declined, true, true}, {bus.Permanent(declined), false, true}, {bus.Refuse("card", declined), false, false}} {
		ofProcess, ofFlow := &loggingTB{TB: t}, &loggingTB{TB: t}
		process := sagatest.For(ofProcess, definition).Given(asked{}).WhenHandlerReturns("first", c.err)
		flow := sagatest.For(ofFlow, cancels).Given(asked{}).WhenHandlerReturns("first", c.err)
		if c.failed {
			process.ThenCompensates("first")
			flow.ThenSends(goodbye{})
		}
		process.ThenCompensated()
		ofProcess.wantOnce(c.logged, `saga "talk" has sent the undo of a refused step (first)`, "bus.Refuse", "bus.Permanent")
		ofFlow.wantOnce(c.logged, `saga "talk" has taken a refusal for a failure, ReplyFailed (first)`, "bus.Refuse", "bus.Permanent")
	}
}
