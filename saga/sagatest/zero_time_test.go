package sagatest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

func expiringAt(at time.Time) map[string]saga.Definition {
	return map[string]saga.Definition{
		`DeadlineAt of step "first"`: defineTalk(func(p *saga.Process[talk]) {
			p.Steps[0].Deadline = 0
			p.Steps[0].DeadlineAt = func(talk) time.Time { return at }
		}),
		"CountFrom": saga.After("later", 0, eventsConsumer, saga.When(func(saga.Event[asked]) (string, ask) { return "ada", ask{} }), saga.Unless(),
			saga.CountFrom(func(saga.Event[asked]) time.Time { return at })),
		`timer "expiry"`: saga.Define(saga.Flow[talk]{
			Name: "flow", Version: 1, Events: eventsConsumer, Start: saga.StartOn(func(saga.Event[asked]) talk { return talk{} }),
			Reactions: []saga.Reaction[talk]{
				saga.React(func(s talk, _ saga.Event[asked], fx *saga.Effects) talk {
					fx.After("expiry", at.Sub(fx.Now()))
					return s
				}),
				saga.ReactTimer("expiry", func(s talk, fx *saga.Effects) talk {
					fx.Complete()
					return s
				}),
			},
		}),
	}
}

func TestZeroTimeFailsTheReaction(t *testing.T) {
	t.Parallel()
	for _, at := range []time.Time{{}, time.Time{}.Add(time.Hour)} {
		for source, def := range expiringAt(at) {
			got := failureOutput(t, def, func(s *sagatest.Scenario) { s.Given(asked{}) })
			if !strings.Contains(got, source) || !strings.Contains(got, "saga.Never()") {
				t.Errorf("%s at %v: got the failure %q, want one with its source and remedy", source, at, got)
			}
		}
	}
	pause := defineTalk(func(p *saga.Process[talk]) {
		p.Steps = []saga.Step[talk]{{Name: "rest", Do: saga.Until(func(talk) time.Time { return time.Time{}.Add(time.Hour) })}}
	})
	if got := failureOutput(t, pause, func(s *sagatest.Scenario) { s.Given(asked{}) }); !strings.Contains(got, `Until of step "rest"`) {
		t.Errorf("got the failure %q, want one that names the pause", got)
	}
	for _, def := range expiringAt(saga.Never()) {
		sagatest.For(t, def).Given(asked{}).After(100 * 365 * 24 * time.Hour).ThenNothing().ThenRunning()
	}
	sagatest.For(t, expiringAt(sagatest.StartedAt)[`DeadlineAt of step "first"`]).Given(asked{}).ThenCompensated()
}

func TestZeroTimeOfAnInstanceInFlightHasPassed(t *testing.T) {
	t.Parallel()
	expiring := func(name string, at time.Time) saga.Definition {
		p := collect(name, 1, saga.StartOn(newDebt))
		shipped := saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID })
		p.Steps = append(p.Steps, saga.Step[debt]{
			Name: "shipment", Do: saga.Wait[debt](), Earlier: saga.IgnoreEarlier, DeadlineAt: func(debt) time.Time { return at }, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[debt]{saga.OnKey(shipped, func(d debt, _ saga.Event[apptest.Shipped]) debt { return d })},
		})
		return saga.Define(p)
	}
	d := newDeployment(t)
	d.deploy(expiring("old", time.Time{}), expiring("new", time.Time{}), expiring("never", saga.Never()))
	d.send(apptest.Place{Cents: 1})
	livetest.Exec(t, d.pool, `UPDATE daybook.sagas SET progress = convert_to((convert_from(progress, 'UTF8')::jsonb #- '{extra,times:}')::text, 'UTF8') WHERE saga = 'old'`)
	_, err := d.app.Send(t.Context(), "1", apptest.Pay{})
	livetest.Check(t, err)
	livetest.Until(t, d.pool, "the old instance has ended, the new one has a dead letter, and the third waits", `
SELECT EXISTS (SELECT FROM daybook.sagas WHERE saga = 'old' AND state = 'compensated')
   AND EXISTS (SELECT FROM daybook.letters WHERE consumer = 'saga-new' AND errors[1] LIKE '%saga.Never()%')
   AND EXISTS (SELECT FROM daybook.timers WHERE queue = 'saga:never' AND due_at > '9000-01-01')`)
	d.want("SELECT state FROM daybook.sagas WHERE saga <> 'old'", "running", "running")
}
