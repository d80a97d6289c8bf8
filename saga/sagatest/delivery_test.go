package sagatest_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The billing flow charges a subscription every month, until the customer cancels it.
type (
	subscribed struct{ Payer string }
	cancelled  struct{}
	renewed    struct{}
	authorized struct{}
	captured   struct{}
	complained struct{}

	charge struct{ Cents int }
	repay  struct{}

	billing struct {
		Payer string
		Seen  []string
	}
)

func (c *charge) Validate() error {
	if c.Cents < 0 {
		return errors.New("negative amount")
	}
	return nil
}

const month = 30 * 24 * time.Hour

var billingEvents = eventstore.NewCatalog(
	eventstore.TypeOf[subscribed]("subscription.started"), eventstore.TypeOf[cancelled]("subscription.cancelled"),
	eventstore.TypeOf[renewed]("subscription.renewed"), eventstore.TypeOf[authorized]("payment.authorized"),
	eventstore.TypeOf[captured]("payment.captured"), eventstore.TypeOf[complained]("customer.complained"),
)

func (b billing) charge(fx *saga.Effects) billing {
	fx.Send("charge", b.Payer, charge{})
	fx.After("month", month)
	return b
}

// see returns a reaction that notes its label and the cause of its event.
func see[E any](label string) func(billing, saga.Event[E], *saga.Effects) billing {
	return func(b billing, _ saga.Event[E], fx *saga.Effects) billing {
		b.Seen = append(b.Seen, label+":"+fx.Command())
		return b
	}
}

func ofStream[E any]() saga.Key[E] {
	return saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
}

func defineBilling(start func(billing, *saga.Effects) billing, more ...saga.Reaction[billing]) saga.Definition {
	return saga.Define(saga.Flow[billing]{
		Name: "billing", Version: 1, Events: billingEvents,
		Start: saga.StartOn(func(e saga.Event[subscribed]) billing { return billing{Payer: e.Payload.Payer} }),
		Reactions: append(more,
			saga.React(func(b billing, _ saga.Event[subscribed], fx *saga.Effects) billing { return start(b, fx) }),
			saga.ReactTimer("month", billing.charge),
			saga.React(see[renewed]("renewed")), saga.React(see[authorized]("authorized")), saga.React(see[captured]("captured")),
			saga.React(see[complained]("complained"))),
	})
}

func (b billing) cancelled(_ saga.Event[cancelled], fx *saga.Effects) billing {
	fx.Complete()
	return b
}

type scenario = *sagatest.Scenario

func wantOutput(t *testing.T, name, got string, texts ...string) {
	t.Helper()
	if len(texts) == 0 && got != "" {
		t.Errorf("%s: the scenario failed: %s", name, got)
	}
	for _, want := range texts {
		if !strings.Contains(got, want) {
			t.Errorf("%s: got output %q, want %q in it", name, got, want)
		}
	}
}

func TestFlowNeedsReactKeyForACustomersEvent(t *testing.T) {
	t.Parallel()
	inTrial := func(b billing, fx *saga.Effects) billing {
		fx.After("month", month)
		return b
	}
	charged := func(s scenario) scenario { return s.Given(subscribed{}).After(month).ThenSends(charge{}) }
	for name, before := range map[string]func(scenario) scenario{
		"in the trial":        func(s scenario) scenario { return s.Given(subscribed{}) },
		"after a result":      func(s scenario) scenario { return charged(s).WhenReply("charge", saga.ReplyDone) },
		"after an answer":     func(s scenario) scenario { return charged(s).When(captured{}) },
		"after its renewal":   func(s scenario) scenario { return charged(s).When(renewed{}) },
		"days after a charge": func(s scenario) scenario { return charged(s).After(48 * time.Hour) },
		"at a second charge": func(s scenario) scenario {
			return charged(s).WhenReply("charge", saga.ReplyDone).After(month).ThenSends(charge{})
		},
		"while another stream is charged": func(s scenario) scenario {
			return s.In("subscription-7").Given(subscribed{Payer: "ada"}).After(month).ThenSends(charge{})
		},
	} {
		run := func(s scenario) { before(s).When(cancelled{}).ThenCompleted().After(3 * month).ThenNothing() }
		wantOutput(t, name+", React", failureOutput(t, defineBilling(inTrial, saga.React(billing.cancelled)), run), "use ReactKey")
		wantOutput(t, name+", ReactKey", failureOutput(t, defineBilling(inTrial, saga.ReactKey(ofStream[cancelled](), billing.cancelled)), run))
	}
}

func TestEventsReachAFlowAsInAManager(t *testing.T) {
	t.Parallel()
	seen := func(labels ...string) billing { return billing{Seen: labels} }
	for name, test := range map[string]struct {
		more  saga.Reaction[billing]
		run   func(s scenario)
		texts []string
	}{
		"a pending command is answered": {run: func(s scenario) { s.When(renewed{}).ThenState(seen("renewed:charge")) }},
		"another aggregate answers late": {run: func(s scenario) {
			s.After(48 * time.Hour).When(captured{}).ThenState(seen("captured:charge"))
		}},
		"one append has two events": {run: func(s scenario) {
			s.When(authorized{}).When(captured{}).When(captured{}).ThenState(seen("authorized:charge", "captured:charge", "captured:charge"))
		}},
		"two aggregates": {run: func(s scenario) { s.When(captured{}).When(complained{}) }, texts: []string{"already answered by payment.captured", "ReactKey"}},
		"the test names the cause": {run: func(s scenario) {
			s.WhenReply("charge", saga.ReplyDone).WhenCausedBy("charge", captured{}).ThenState(seen("captured:charge"))
		}},
		"an attempt that was not made": {run: func(s scenario) { s.WhenCausedByAttempt("charge", 2, captured{}) }, texts: []string{"has no command 2"}},
		"cause and key": {more: saga.ReactKey(ofStream[captured](), see[captured]("key")), run: func(s scenario) {
			s.WhenCausedBy("charge", captured{}).ThenState(seen("captured:charge", "key:charge"))
		}},
		"only the key routes": {more: saga.ReactKey(ofStream[cancelled](), see[cancelled]("key")), run: func(s scenario) {
			s.WhenCausedBy("charge", cancelled{}).ThenState(seen("key:"))
		}},
		"the key of another instance": {more: saga.ReactKey(ofStream[cancelled](), see[cancelled]("key")), run: func(s scenario) {
			s.In("subscription-2").WhenCausedBy("charge", cancelled{})
		}, texts: []string{`has key "2", want "1"`}},
		"the start of another instance": {run: func(s scenario) { s.In("subscription-2").When(subscribed{}) }, texts: []string{`starts instance "2"`}},
		"a success is final": {
			more: saga.ReactReply(func(b billing, r saga.Reply, _ *saga.Effects) billing {
				b.Seen = append(b.Seen, string(r.State)+":"+r.Code)
				return b
			}),
			run: func(s scenario) {
				s.WhenReply("charge", saga.ReplyDone).After(month).ThenSends(charge{}).
					WhenHandlerReturns("charge", bus.Refuse("declined", errors.New("no funds"))).
					WhenReply("charge", saga.ReplyDone).WhenReply("charge", saga.ReplyFailed).
					ThenState(seen("done:", "refused:declined", "done:"))
			},
		},
	} {
		d := defineBilling(billing.charge)
		if !reflect.ValueOf(test.more).IsZero() {
			d = defineBilling(billing.charge, test.more)
		}
		wantOutput(t, name, failureOutput(t, d, func(s scenario) { test.run(s.Given(subscribed{})) }), test.texts...)
	}
}

func TestCommandThatNeverRunsDoesNotCount(t *testing.T) {
	t.Parallel()
	undone := defineBilling(func(b billing, fx *saga.Effects) billing {
		fx.Send("charge", "", charge{})
		fx.Undo("charge", "", repay{})
		return b
	})
	sagatest.For(t, undone).When(subscribed{}).ThenSends(repay{}).WhenCausedBy("charge", captured{})
	wantOutput(t, "undone", failureOutput(t, undone, func(s scenario) {
		s.Given(subscribed{}).WhenCausedByAttempt("charge", 1, captured{})
	}), "is never executed")

	sagatest.For(t, definition).Given(asked{}).WhenReply("first", saga.ReplyDone).WhenOperator(sagatest.Retry, "first").ThenNothing()

	send := func(to string, c charge) saga.Definition {
		return defineBilling(func(b billing, fx *saga.Effects) billing {
			fx.Send("charge", to, c)
			return b
		})
	}
	succeed := func(s scenario) { s.Given(subscribed{}).WhenReply("charge", saga.ReplyDone) }
	wantOutput(t, "invalid", failureOutput(t, send("", charge{-1}), succeed), "it is invalid: negative amount")
	wantOutput(t, "long target", failureOutput(t, send(strings.Repeat("x", 513), charge{}), succeed), "rejects its target")
}

func TestFailingHandlerUsesAllAttempts(t *testing.T) {
	t.Parallel()
	d := defineTalk(func(p *saga.Process[talk]) { p.Steps[0].Retry = saga.Retry{Attempts: 3} })
	sagatest.For(t, d).Given(asked{}).WhenHandlerReturns("first", errors.New("down")).ThenCompensates("first").ThenCompensated()
}

func TestCallResultsPassThroughTheirEncoding(t *testing.T) {
	t.Parallel()
	d := defineTalk(func(p *saga.Process[talk]) {
		p.Steps = []saga.Step[talk]{{Name: "quote", Pivot: true, Do: saga.Call(
			func(context.Context, talk, saga.Invocation) (*talk, error) { return nil, nil },
			func(_ talk, result *talk) talk { return *cmp.Or(result, &talk{Text: "none"}) })}}
	})
	for _, test := range []struct {
		result any
		want   talk
		texts  []string
	}{
		{result: &talk{Text: "x"}, want: talk{Text: "x"}},
		{result: nil, want: talk{Text: "none"}},
		{result: talk{}, texts: []string{"returns a *sagatest_test.talk"}},
		{result: &talk{Lossy: "long"}, texts: []string{"the result changes when it is stored"}},
		{result: &talk{Text: strings.Repeat("x", 1<<20)}, texts: []string{"more than 1 MiB"}},
	} {
		got := failureOutput(t, d, func(s scenario) { s.Given(asked{}).WhenCallReturns("quote", test.result, nil).ThenState(test.want) })
		wantOutput(t, fmt.Sprintf("%.40v", test.result), got, test.texts...)
	}
}
