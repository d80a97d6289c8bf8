package e2e_test

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var agreementSeed = flag.Uint64("agreement.seed", 0, "run TestSagatestAgreesWithApp with only this seed")

const (
	errandsPerSaga = 24
	errandRounds   = 20
)

// errandInput is an input that the App has received, as a scenario delivers it.
type errandInput struct {
	text    string
	event   any // set for an event that no command caused
	deliver func(*sagatest.Scenario)
	// instead, if set, replaces deliver when the scenario says that it cannot know the event's cause.
	instead func(*sagatest.Scenario)
	outcome errandOutcome
	isTime  bool
	// otherOrders are the remaining orders of outcome.sent that a scenario may have.
	otherOrders [][]errandCommand
}

// An App runs many instances on seeded inputs, one input per instance and round. A scenario then gets the inputs of each
// instance. After each input, it must have sent the commands that the App's handlers received, and be in the same state.
func TestSagatestAgreesWithApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	first, count := uint64(1), uint64(testscale.N(10))
	if *agreementSeed != 0 {
		first = *agreementSeed
		count = 1
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			a := startErrandApp(t)
			a.play(rand.New(rand.NewPCG(seed, 0)))
			ends := map[string]int{}
			for _, key := range slices.Sorted(maps.Keys(a.instances)) {
				in := a.instances[key]
				a.checkExecuted(in)
				a.replay(in)
				end := in.trace[len(in.trace)-1].outcome
				if !end.state.Over() && end.stuck == "" {
					t.Errorf("%s is %s: it has not ended and is not stuck", key, end.state)
				}
				ends[in.ref.Saga+" "+cmp.Or(end.stuck, string(end.state))]++
			}
			t.Logf("%d commands were executed; the instances are %v", len(a.decided), ends)
			for _, d := range a.definitions {
				if ends[d.Name()+" completed"] == 0 {
					t.Errorf("no instance of %q has completed, so the inputs do not reach its last steps", d.Name())
				}
			}
		})
	}
}

// play gives the App its inputs. At the end, all commands succeed and all deadlines pass.
func (a *errandApp) play(rng *rand.Rand) {
	var all []*errandInstance
	for _, d := range a.definitions {
		for n := range errandsPerSaga {
			in := &errandInstance{
				definition: d, ref: flow.Ref{Saga: d.Name(), Key: fmt.Sprint(d.Name(), n)},
				begun: errandBegun{Saga: d.Name(), Items: []string{"a", `b "c/d"`, "e:f#1"}[:rng.IntN(4)], Review: rng.IntN(2) == 0},
			}
			a.instances[in.ref.Key] = in
			all = append(all, in)
			a.outsideEvent(in, in.begun)
		}
	}
	a.observe()
	for round := 1; round <= errandRounds; round++ {
		if round%4 == 0 {
			a.pass(all, []time.Duration{15 * time.Second, 45 * time.Minute, 45 * time.Minute, 70 * time.Minute}[rng.IntN(4)])
			continue
		}
		for n, in := range all {
			a.chooseInput(in, rng, n%3 == 0)
		}
		a.observe()
	}
	a.finishAll(all)
	for range 2 { // a pause and two waits follow each other
		a.pass(all, 3*time.Hour)
		a.finishAll(all)
	}
}

// pass lets time pass for all instances.
func (a *errandApp) pass(all []*errandInstance, d time.Duration) {
	a.advance(d)
	for _, in := range all {
		in.trace = append(in.trace, errandInput{text: d.String(), isTime: true, deliver: func(s *sagatest.Scenario) { s.After(d) }})
	}
	a.observe()
}

// finishAll lets commands succeed until none is held.
func (a *errandApp) finishAll(all []*errandInstance) {
	for slices.ContainsFunc(all, func(in *errandInstance) bool { return len(a.held(in)) > 0 }) {
		for _, in := range all {
			if held := a.held(in); len(held) > 0 {
				a.finish(in, held[0], nil)
			}
		}
		a.observe()
	}
}

func (a *errandApp) held(in *errandInstance) []errandCommand {
	return slices.DeleteFunc(slices.Clone(in.commands), func(c errandCommand) bool { return !a.holds(c.id) })
}

// chooseInput gives an instance one input. A lucky instance mostly gets those that lead to its last step.
func (a *errandApp) chooseInput(in *errandInstance, rng *rand.Rand, lucky bool) {
	held := a.held(in)
	causes := slices.DeleteFunc(slices.Clone(in.commands), func(c errandCommand) bool {
		return c.undo || flow.IsFinalStep(c.step) || a.gate.started(c.id) == nil
	})
	choice := rng.IntN(20)
	if lucky {
		choice = rng.IntN(12)
	}
	switch {
	case lucky && in.unanswered(causes) >= 0:
		a.answer(in, causes[in.unanswered(causes)], workConfirmed{})
	case choice < 10 && len(held) > 0:
		a.finish(in, held[rng.IntN(len(held))], nil)
	case choice < 5 && len(causes) > 0, choice == 10 && len(causes) > 0:
		a.answer(in, causes[rng.IntN(len(causes))], workConfirmed{})
	case choice < 12:
		a.outsideEvent(in, []any{errandApproved{}, errandApproved{}, errandRejected{}}[rng.IntN(3)])
	case choice < 15 && len(held) > 0:
		c := held[rng.IntN(len(held))]
		failures := []error{bus.Refuse("sold_out", errors.New("none left")), bus.Permanent(errors.New("broken")), errors.New("down")}
		if flow.IsFinalStep(c.step) { // its retry might be due at once, and a scenario fires timers only in After
			failures = failures[:2]
		}
		a.finish(in, c, failures[rng.IntN(len(failures))])
	case choice == 15 && len(causes) > 0:
		a.answer(in, causes[rng.IntN(len(causes))], workDenied{})
	case choice == 16 && len(held) == 0 && !in.reopened(): // a scenario cannot follow two runs
		a.outsideEvent(in, in.begun)
	case choice == 17 && len(held) == 0: // When would take the event for the answer to a pending command
		a.outsideEvent(in, errandHeld{})
	case choice < 19:
		a.outsideEvent(in, errandApproved{})
	default:
		a.outsideEvent(in, errandWithdrawn{})
	}
}

// reopened reports whether a run has ended, and the instance is active now.
func (in *errandInstance) reopened() bool {
	ended := func(input errandInput) bool { return input.outcome.state.Over() }
	return !ended(in.trace[len(in.trace)-1]) && slices.ContainsFunc(in.trace, ended)
}

// unanswered returns the index of the first command that needs an event and has none, or -1.
func (in *errandInstance) unanswered(commands []errandCommand) int {
	return slices.IndexFunc(commands, func(c errandCommand) bool {
		return !slices.Contains(in.answered, c.id) && (c.step == "first" || strings.HasPrefix(c.step, "reserve:"))
	})
}

// outsideEvent appends an event that no command caused.
func (a *errandApp) outsideEvent(in *errandInstance, event any) {
	stream := eventstore.NewStreamID("errand", in.ref.Key)
	a.append(stream, event, uuid.Nil)
	position := a.appended
	in.trace = append(in.trace, errandInput{
		text:  fmt.Sprintf("%T", event),
		event: event,
		deliver: func(s *sagatest.Scenario) {
			s.In(stream.String()).When(event)
			if livetest.QueryValue[bool](a.t, a.Pool, "SELECT EXISTS (SELECT FROM daybook.sagas WHERE version = 0 AND began = $1)", position) {
				s.ThenHolds(event)
			}
		},
		instead: func(s *sagatest.Scenario) { s.After(0) }, // the App must have ignored the event
	})
}

// answer appends an event that c caused. The scenario must infer the cause if c is the only pending command.
func (a *errandApp) answer(in *errandInstance, c errandCommand, event any) {
	stream := eventstore.NewStreamID("work", in.ref.Key)
	a.append(stream, event, c.id)
	named := func(s *sagatest.Scenario) { s.In(stream.String()).WhenCausedByAttempt(c.step, c.intent, event) }
	input := errandInput{text: fmt.Sprintf("%T caused by %s", event, c), deliver: named}
	_, hasKey := event.(workDenied)
	awaited := in.unanswered([]errandCommand{c}) == 0 || c.step == "charge" && !slices.Contains(in.answered, c.id)
	if awaited && !hasKey && slices.Equal(a.held(in), []errandCommand{c}) && in.isLatest(c) {
		input.deliver = func(s *sagatest.Scenario) { s.In(stream.String()).When(event) }
		input.instead = named
	}
	in.answered = append(in.answered, c.id)
	in.trace = append(in.trace, input)
}

func (in *errandInstance) isLatest(c errandCommand) bool {
	return !slices.ContainsFunc(in.commands[slices.Index(in.commands, c)+1:], func(later errandCommand) bool { return later.step == c.step })
}

// finish lets the handler or function of c return err.
func (a *errandApp) finish(in *errandInstance, c errandCommand, err error) {
	name := c.String()
	if in.isLatest(c) {
		name = c.step
	}
	deliver := func(s *sagatest.Scenario) { s.WhenHandlerReturns(name, err) }
	if a.gate.started(c.id).payload == nil {
		deliver = func(s *sagatest.Scenario) { s.WhenCallReturns(name, workResult, err) }
	}
	a.decide(c, err)
	in.trace = append(in.trace, errandInput{text: fmt.Sprintf("%s returns %v", c, err), deliver: deliver})
}

// checkExecuted requires that a handler has received every command of the history, except those that were undone at once,
// and the undos that a late answer has replaced.
func (a *errandApp) checkExecuted(in *errandInstance) {
	for _, input := range in.trace {
		for _, c := range input.outcome.sent {
			if a.wasReplaced(c) {
				continue
			}
			undone := c.step == "probe" && !c.undo
			if executed := a.gate.started(c.id) != nil; executed == undone {
				a.t.Errorf("%s: %s was sent after %s; got executed = %t, want %t", in.ref.Key, c, input.text, executed, !undone)
			}
		}
	}
}

// replay gives the inputs of an instance to a scenario. It starts again whenever it has to replace an input.
func (a *errandApp) replay(in *errandInstance) {
	for n, input := range in.trace {
		if input.isTime {
			in.trace[n].otherOrders = retryOrders(input.outcome.sent)[1:]
		}
	}
	for {
		var reached *errandInput
		var delivering bool
		failure := scenarioFailure(a.t, func(t testing.TB) {
			s := sagatest.For(t, in.definition)
			for n := range in.trace {
				reached = &in.trace[n]
				delivering = true
				reached.deliver(s)
				delivering = false
				a.expect(s, in, *reached)
			}
		})
		if failure == "" {
			return
		}
		if len(reached.otherOrders) > 0 && strings.Contains(failure, "ThenSends") {
			reached.outcome.sent, reached.otherOrders = reached.otherOrders[0], reached.otherOrders[1:]
			continue
		}
		asksForCause := strings.Contains(failure, "ReactKey") || strings.Contains(failure, "OnKey")
		if _, missed := reached.event.(errandHeld); missed && delivering && asksForCause && reached.outcome.stuck != "" {
			return // both report the mistake in the definition
		}
		if !delivering || !asksForCause || reached.instead == nil {
			a.t.Errorf("%s: sagatest disagrees with the App after %s: %s", in.ref.Key, reached.text, failure)
			return
		}
		reached.deliver = reached.instead
		reached.instead = nil
	}
}

// retryOrders returns sent, and then sent with its retries in each other order. The jitter of a retry derives from the ID
// of its command, which differs between stores.
func retryOrders(sent []errandCommand) (orders [][]errandCommand) {
	if len(sent) < 2 {
		return [][]errandCommand{sent}
	}
	for n := range sent {
		if n > 0 && (sent[0].previous == uuid.Nil || sent[n].previous == uuid.Nil) {
			continue
		}
		swapped := slices.Clone(sent)
		swapped[0], swapped[n] = swapped[n], swapped[0]
		for _, rest := range retryOrders(swapped[1:]) {
			orders = append(orders, slices.Concat(swapped[:1], rest))
		}
	}
	return orders
}

func (a *errandApp) expect(s *sagatest.Scenario, in *errandInstance, input errandInput) {
	parts, err := flow.PartsOf(in.definition)
	a.must(err)
	o := input.outcome
	var executed []any
	for _, c := range o.sent {
		// A process replaces an undo when the dispatcher has refused it, or by a timer.
		if a.wasReplaced(errandCommand{id: c.previous, undo: c.undo}) && parts.Machine.Kind() == "process" && !input.isTime {
			s.ThenSends(executed...).WhenReply(c.step, saga.ReplyRefused)
			executed = nil
		}
		w := a.gate.started(c.id)
		if a.wasReplaced(c) {
			w = a.storedWork(c)
		}
		switch {
		case w == nil:
		case w.payload != nil:
			executed = append(executed, w.payload)
		case c.undo:
			executed = append(executed, sagatest.Call(c.call+".undo"))
		default:
			executed = append(executed, sagatest.Call(c.call))
		}
	}
	s.ThenSends(executed...).ThenState(o.data).ThenStuck(o.stuck)
	switch {
	case o.state == flow.Completed:
		s.ThenCompleted()
	case o.state == flow.Compensated:
		s.ThenCompensated()
	case o.state == flow.Running && o.stuck == "":
		s.ThenRunning()
	}
}

// scenarioFailure returns the message with which a scenario fails, or "" if it passes.
func scenarioFailure(t *testing.T, run func(testing.TB)) string {
	recorder := &failureRecorder{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(recorder)
	}()
	<-done
	return recorder.message
}

type failureRecorder struct {
	testing.TB
	message string
}

func (*failureRecorder) Cleanup(func()) {}

func (r *failureRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}
