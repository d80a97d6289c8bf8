package sagatest_test

import (
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// tally is both a start event and a state.
type tally struct{ Counts map[string]float64 }

func (s tally) add(n float64) tally {
	s.Counts["a"] += n
	return s
}

func defineTally(change func(*saga.Process[tally])) saga.Definition {
	send := saga.Send(func(tally) (string, ask) { return "ada", ask{} })
	p := saga.Process[tally]{
		Name: "tally", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[tally]("tallied")),
		Start: saga.StartOn(func(e saga.Event[tally]) tally { return e.Payload.add(1) }),
		Steps: []saga.Step[tally]{{Name: "first", Do: send, Undo: send}, {Name: "second", Do: send, Undo: send}},
	}
	change(&p)
	return saga.Define(p)
}

func TestImpureFunctionsFail(t *testing.T) {
	t.Parallel()
	changing := saga.Send(func(s tally) (string, ask) { s.add(1); return "ada", ask{} })
	for want, change := range map[string]func(*saga.Process[tally]){
		`Do of step "first" changes field Counts`:   func(p *saga.Process[tally]) { p.Steps[0].Do = changing },
		`Undo of step "first" changes field Counts`: func(p *saga.Process[tally]) { p.Steps[0].Undo = changing },
		"Compensated changes field Counts":          func(p *saga.Process[tally]) { p.Compensated = changing },
		`If of step "second" changes field Counts`: func(p *saga.Process[tally]) {
			p.Steps[1].If = func(s tally) bool { s.add(1); return true }
		},
		"field StartKey differs": func(p *saga.Process[tally]) {
			p.Start = saga.StartOnKey(func(e saga.Event[tally]) tally { return e.Payload },
				saga.KeyOf(func(saga.Event[tally]) string { return strconv.Itoa(rand.Int()) }))
		},
		"field Commands[].Payload.Text differs": func(p *saga.Process[tally]) {
			p.Steps[0].Do = saga.Send(func(tally) (string, ask) { return "ada", ask{time.Now().Format(time.RFC3339)} })
		},
		"the reaction is not pure": func(p *saga.Process[tally]) {
			p.Start = saga.StartOn(func(e saga.Event[tally]) tally { return e.Payload.add(rand.Float64()) })
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := failureOutput(t, defineTally(change), func(s *sagatest.Scenario) {
				s.Given(tally{map[string]float64{"a": 1}}).
					WhenReply("first", saga.ReplyDone).ThenSends(ask{}).
					WhenReply("second", saga.ReplyRefused).ThenCompensates("first").ThenCompensated()
			})
			if !strings.Contains(got, want) {
				t.Errorf("the failure is %q, want %q", got, want)
			}
		})
	}
}

func TestFoldMayChangeTheMapOfItsEvent(t *testing.T) {
	t.Parallel()
	d := defineTally(func(*saga.Process[tally]) {})
	sagatest.For(t, d).Given(tally{map[string]float64{"a": 1}}).ThenState(tally{map[string]float64{"a": 2}})
	sagatest.For(t, d).Given(tally{map[string]float64{"a": math.NaN()}}).ThenAwaits("first")
}

func TestRepeatsPrecedeTheTestsDeferredCalls(t *testing.T) {
	t.Parallel()
	restored := false
	defer func() { restored = true }()
	sagatest.For(t, defineTalk(func(p *saga.Process[talk]) {
		p.Steps[0].If = func(talk) bool {
			if restored {
				t.Error("the condition was called after the test had returned")
			}
			return true
		}
	})).Given(asked{}).ThenAwaits("first")
}
