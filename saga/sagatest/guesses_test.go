package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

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

func TestTimerForTheZeroTimeIsLogged(t *testing.T) {
	t.Parallel()
	for at, logged := range map[time.Time]bool{{}: true, sagatest.StartedAt.Add(-time.Hour): false} {
		tb := &loggingTB{TB: t}
		ends := saga.ReactTimer("expiry", func(s talk, fx *saga.Effects) talk {
			fx.Complete()
			return s
		})
		sagatest.For(tb, talkFlow(func(fx *saga.Effects) { fx.After("expiry", at.Sub(fx.Now())) }, nil, ends)).
			Given(asked{}).After(time.Second).ThenCompleted()
		tb.wantOnce(logged, `saga "talk" has let a timer fire at once (expiry)`)
	}
}

func TestEqualCommandAfterRepliesOfOneNameIsLogged(t *testing.T) {
	t.Parallel()
	type effects = *saga.Effects
	people := []string{"ada", "bob", "cy"}
	tellAll := func(fx effects) {
		for _, to := range people {
			fx.Send("tell", to, ask{})
		}
	}
	pay := func(_ saga.Reply, fx effects) { fx.Send("pay", "bank", goodbye{}) }
	payments := []any{goodbye{}, goodbye{}, goodbye{}}
	tells := []string{"tell#2", "tell#1", "tell#3"}
	for name, c := range map[string]struct {
		start   func(effects)
		replied func(saga.Reply, effects)
		replies []string
		sent    []any // after each reply; nil for nothing
		logged  bool
	}{
		"the same payment": {tellAll, pay, tells, payments, true},
		"under other names": {tellAll, func(r saga.Reply, fx effects) {
			fx.Send(fmt.Sprint("pay-", r.Attempt), "bank", goodbye{})
		}, tells, payments, true},
		"the same call": {tellAll, func(_ saga.Reply, fx effects) { fx.Call("charge") }, tells[:2], []any{sagatest.Call("charge"), sagatest.Call("charge:2")}, true},
		"with the ending": {tellAll, func(r saga.Reply, fx effects) {
			pay(r, fx)
			if r.Attempt == 1 {
				fx.Complete()
			}
		}, tells[:2], payments, true},
		"replies to undos": {func(fx effects) {
			tellAll(fx)
			fx.Undo("tell", "ada", forget{})
			fx.Undo("tell", "bob", forget{})
		}, pay, []string{"tell.undo#1", "tell.undo#2"}, payments, true},
		"names of their own": {func(fx effects) {
			for _, to := range people {
				fx.Send(to, to, ask{})
			}
		}, pay, people, payments, false},
		"other targets": {tellAll, func(r saga.Reply, fx effects) { fx.Send("pay", people[r.Attempt-1], goodbye{}) }, tells, payments, false},
		"other payloads": {tellAll, func(r saga.Reply, fx effects) {
			fx.Send("pay", "bank", ask{people[r.Attempt-1]})
		}, tells, []any{ask{"bob"}, ask{"ada"}, ask{"cy"}}, false},
		"only one reply": {tellAll, func(r saga.Reply, fx effects) {
			if r.Attempt == 1 {
				pay(r, fx)
			}
		}, tells, []any{nil, goodbye{}, nil}, false},
		"retries": {tellAll, func(_ saga.Reply, fx effects) { fx.Send("tell", "dee", ask{}) }, tells, []any{ask{}, ask{}, ask{}}, false},
		"a loop beside an awaited command": {tellAll, func(r saga.Reply, fx effects) {
			if r.Name == "tell" {
				pay(r, fx)
			} else {
				fx.Send("tell", "cy", ask{})
			}
		}, []string{"tell#3", "pay", "tell#4"}, []any{goodbye{}, ask{}, goodbye{}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			tb := &loggingTB{TB: t}
			charge := saga.ReactCall("charge", func(context.Context, talk, saga.Invocation) (int, error) { return 0, nil }, nil)
			s := sagatest.For(tb, talkFlow(c.start, c.replied, charge)).Given(asked{})
			for n, step := range c.replies {
				if s.WhenReply(step, saga.ReplyDone); c.sent[n] == nil {
					s.ThenNothing()
				} else {
					s.ThenSends(c.sent[n])
				}
			}
			tb.wantOnce(c.logged, `saga "talk" has sent an equal command`, "(tell)", "its own name", "saga-command-repeated:talk")
		})
	}
}
