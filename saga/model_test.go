package saga_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// The model test generates random processes and well-behaved handlers. It delivers every message at least once, in any
// order, and fires timers at any time. Each saga must end or be reported as stuck, and the net effects must match its
// end state.

// sabotage disables safeguards, to check that the model detects their absence.
type sabotage struct {
	noTombstones    bool // handlers execute commands that were already undone or closed
	newIDs          bool // a resent command gets a new ID
	noLate          bool // late answers are lost
	lostReplies     bool // late successful replies are lost
	noEarlyRefusals bool // operators never refuse a step whose command is in flight
	ignoreClosed    bool // a redriven command is executed even if the saga has closed it
}

func TestModel(t *testing.T) {
	t.Parallel()
	ends := map[string]int{}
	for n := range max(testscale.N(10_000), 1000) {
		end, fault := runModel(t, uint64(n), sabotage{})
		if fault != "" {
			t.Fatalf("seed %d: %s", n, fault)
		}
		ends[end]++
	}
	for _, end := range []string{"completed", "compensated", "dead_letter", "compensation_failed"} {
		if ends[end] == 0 {
			t.Errorf("no run ended as %s: %v", end, ends)
		}
	}
}

func TestModelDetectsSabotage(t *testing.T) {
	t.Parallel()
	for name, disabled := range map[string]sabotage{
		// Late replies must be lost too, or the saga would undo a command that ran after its undo.
		"tombstones": {noTombstones: true, lostReplies: true, noEarlyRefusals: true}, "late replies": {lostReplies: true}, "ids by intent": {newIDs: true}, "late answers": {noLate: true},
		"closed commands": {ignoreClosed: true},
	} {
		violation := ""
		for n := 0; n < 20_000 && violation == ""; n++ {
			_, violation = runModel(t, uint64(n), disabled)
		}
		if violation == "" {
			t.Errorf("%s: the model detected no violation", name)
		}
	}
}

func runModel(t *testing.T, seed uint64, disabled sabotage) (end, fault string) {
	t.Helper()
	return newModel(seed, disabled).play(t)
}

func newModel(seed uint64, disabled sabotage) *model {
	return &model{
		rand: rand.New(rand.NewPCG(seed, 7)), sabotage: disabled, timers: map[string]bool{}, sent: map[uuid.UUID]flow.Command{},
		outcome: map[uuid.UUID]flow.ReplyState{}, effective: map[uuid.UUID]bool{}, tombstones: map[uuid.UUID]bool{}, closed: map[uuid.UUID]bool{},
		steps: map[string]saga.Step[modelState]{}, undoneForRetry: map[string]bool{}, undoes: map[string]uuid.UUID{},
	}
}

// play runs a random process, and returns how it has ended or the first violation.
func (w *model) play(t *testing.T) (end, fault string) {
	t.Helper()
	d := w.process()
	parts, err := flow.PartsOf(d)
	if err != nil {
		t.Fatal(err)
	}
	w.m = parts.Machine
	if err := w.run(); err != nil {
		return "", fmt.Sprintf("%v\n%s", err, strings.Join(w.lines, "\n"))
	}
	if w.i.State.Over() {
		return string(w.i.State), ""
	}
	return w.i.Stuck.Reason, ""
}

type (
	modelState   struct{ Answers, Refusals int }
	modelStart   struct{}
	modelDone    struct{}
	modelRefused struct{}
	modelBusy    struct{}
	modelCommand struct{ Answers int }
)

var modelEvents = eventstore.NewCatalog(
	eventstore.TypeOf[modelStart]("model.start"), eventstore.TypeOf[modelDone]("model.done"),
	eventstore.TypeOf[modelRefused]("model.refused"), eventstore.TypeOf[modelBusy]("model.busy"),
)

func countAnswer[E any](s modelState, _ saga.Event[E]) modelState { s.Answers++; return s }

func (s modelState) command() (string, modelCommand) { return "", modelCommand{s.Answers} }

type model struct {
	sabotage
	optional   bool // steps may be optional and have items, and operators cancel
	rand       *rand.Rand
	m          flow.Machine
	i          *flow.Instance
	steps      map[string]saga.Step[modelState]
	pivot      string
	afterPivot map[string]bool // the steps after the pivot

	queue  []message
	timers map[string]bool
	sent   map[uuid.UUID]flow.Command
	count  int
	lines  []string

	outcome    map[uuid.UUID]flow.ReplyState // the result that a handler has stored for each command ID
	effective  map[uuid.UUID]bool            // commands that have taken effect and are not undone
	tombstones map[uuid.UUID]bool            // commands that were undone, possibly before they arrived
	closed     map[uuid.UUID]bool            // commands that the saga has closed
	done       []string                      // steps in the order in which the saga completed them
	// Steps that were undone for a retry. Such an undo may still be in progress when compensation starts.
	undoneForRetry map[string]bool
	undoes         map[string]uuid.UUID
}

// message is a command, event, reply, external effect or redrive that is in flight.
type message struct {
	command  *flow.Command
	event    any
	reply    flow.ReplyState
	external bool
	redrive  bool // an operator redrives a failed command after its stored result has expired
	origin   flow.Origin
}

func (w *model) chance(percent int) bool { return w.rand.IntN(100) < percent }

// process returns a random valid definition.
func (w *model) process() saga.Definition {
	p := saga.Process[modelState]{
		Name: "model", Version: 1, Events: modelEvents,
		Start: saga.StartOn(func(saga.Event[modelStart]) modelState { return modelState{} }), UndoRetry: saga.Retry{Attempts: 3},
	}
	w.afterPivot = map[string]bool{}
	n := 1 + w.rand.IntN(4)
	pivot := w.rand.IntN(n + 2) // may be out of range, which means no pivot
	for k := range n {
		name := fmt.Sprintf("s%d", k)
		if k != pivot && w.chance(25) {
			g := saga.Step[modelState]{Name: name}
			for j := range 2 + w.rand.IntN(2) {
				g.Together = append(g.Together, w.step(fmt.Sprintf("%s-%d", name, j), k, pivot))
			}
			p.Steps = append(p.Steps, g)
			continue
		}
		p.Steps = append(p.Steps, w.step(name, k, pivot))
	}
	if w.chance(50) {
		p.Completed, p.Compensated = saga.Send(modelState.command), saga.Send(modelState.command)
	}
	return saga.Define(p)
}

func (w *model) step(name string, k, pivot int) saga.Step[modelState] {
	s := saga.Step[modelState]{Name: name, Do: saga.Send(modelState.command), Pivot: k == pivot}
	if s.Pivot {
		w.pivot = name
	}
	afterPivot := k > pivot
	w.afterPivot[name] = afterPivot
	if w.chance(10) {
		s.If = func(modelState) bool { return false }
	}
	switch {
	case w.chance(80) && !afterPivot || afterPivot && w.chance(40):
		s.Undo = saga.Send(modelState.command)
	case !s.Pivot && !afterPivot:
		s.NothingToUndo = "reads only"
	}
	if w.chance(70) {
		s.Succeeded = []saga.Answer[modelState]{saga.On(countAnswer[modelDone])}
		s.Failed = []saga.Answer[modelState]{saga.On(countAnswer[modelBusy])}
		if !afterPivot {
			s.Refused = []saga.Answer[modelState]{saga.On(countAnswer[modelRefused])}
		}
	}
	if w.chance(50) && w.undoable(s) {
		s.Deadline = time.Minute
	}
	s.Retry.Attempts = w.rand.IntN(4)
	if afterPivot && w.chance(50) {
		s.Retry = saga.Retry{Forever: true}
	}
	if w.optional {
		return w.varyStep(s)
	}
	w.steps[name] = s
	return s
}

func (w *model) undoable(s saga.Step[modelState]) bool { return !isZero(s.Undo) }

func isZero(c saga.Command[modelState]) bool {
	return fmt.Sprintf("%v", c) == fmt.Sprintf("%v", saga.Command[modelState]{})
}

func (w *model) log(format string, args ...any) {
	w.lines = append(w.lines, fmt.Sprintf(format, args...))
}

// run delivers messages and fires timers until none are left, and then checks the final state.
func (w *model) run() error {
	in := w.event(modelStart{})
	var err error
	var fx flow.Effects
	w.i, fx, err = w.m.Begin(context.Background(), stubPreparer{}, flow.Ref{Saga: "model", Key: "1", Run: 1}, in)
	if err != nil {
		return err
	}
	if err := w.applyEffects(fx); err != nil {
		return err
	}
	repairs, refusesEarly := w.rand.IntN(3), w.chance(25)
	for range 5_000 {
		if refusesEarly && !w.noEarlyRefusals && w.chance(10) {
			if err := w.refuse(); err != nil {
				return err
			}
		}
		if w.optional && w.chance(1) && w.m.Cancellable(w.i) {
			if err := w.react(operatorAction(flow.ActionCancel)); err != nil {
				return err
			}
		}
		if len(w.queue) > 0 && (len(w.timers) == 0 || !w.chance(10)) {
			if err := w.deliver(); err != nil {
				return err
			}
			continue
		}
		if len(w.timers) > 0 {
			if err := w.fire(); err != nil {
				return err
			}
			continue
		}
		if w.i.Stuck.Reason == "" || repairs == 0 {
			return w.checkEnd()
		}
		repairs--
		if err := w.repair(); err != nil {
			return err
		}
	}
	return fmt.Errorf("the saga does not terminate")
}

// repair acts as an operator on a stuck instance. A pivot that was given up has no effect in this model, so it may be
// answered as refused.
func (w *model) repair() error {
	act := &flow.Action{Name: flow.ActionRetry, Step: w.i.Stuck.Step, Actor: "ada", Reason: "again"}
	if s := w.i.Step(act.Step); act.Step == w.pivot && s.State == flow.Refused && w.i.State == flow.Running {
		cancel := *act
		cancel.Name, cancel.Step = flow.ActionCancel, ""
		if _, err := w.m.React(context.Background(), stubPreparer{}, w.i, flow.Input{Now: noon, Action: &cancel}); err == nil {
			return fmt.Errorf("cancel was accepted although the pivot's outcome is unknown")
		}
		if act.Refuse = w.chance(50); act.Refuse {
			act.Name = flow.ActionAnswer
		}
	}
	w.log("%s %s by hand, refused: %v", act.Name, act.Step, act.Refuse)
	return w.react(flow.Input{Action: act})
}

// refuse acts as an operator who refuses a step while its command or its reply is still in flight.
func (w *model) refuse() error {
	for _, s := range w.i.Steps {
		step, sends := w.steps[s.Name]
		if !sends || s.State != flow.Waiting || w.i.State != flow.Running || w.afterPivot[s.Name] && !step.Optional || !w.undoable(step) {
			continue
		}
		w.log("%s is refused by hand", s.Name)
		return w.react(flow.Input{Action: &flow.Action{Name: flow.ActionAnswer, Step: s.Name, Refuse: true, Actor: "bob", Reason: "hasty"}})
	}
	return nil
}

func (w *model) event(payload any) flow.Input {
	w.count++
	data, _ := modelEvents.Encode(payload)
	return flow.Input{Now: noon, Payload: payload, Event: &eventstore.RecordedEvent{
		EventData: data, Stream: eventstore.NewStreamID("model", "1"), Version: eventstore.Version(w.count), RecordedAt: noon,
	}}
}

func (w *model) react(in flow.Input) error {
	in.Now = noon
	data, form, steps, err := w.m.Encode(w.i)
	if err != nil {
		return err
	}
	if err := w.m.Restore(w.i, data, form, steps); err != nil {
		return err
	}
	before, wasLeftOut := w.i.Data, w.leftOut(in.Origin.Step)
	fx, err := w.m.React(context.Background(), stubPreparer{}, w.i, in)
	if err != nil {
		return err
	}
	if wasLeftOut && w.i.Data != before {
		return fmt.Errorf("%s has changed the state after it was left out", in.Origin.Step)
	}
	return w.applyEffects(fx)
}

// applyEffects applies the effects of a reaction to the model, and checks them.
func (w *model) applyEffects(fx flow.Effects) error {
	for _, e := range fx.History {
		w.log("  %s %s: %s", e.Kind, e.Step, e.Text)
		if e.Kind == "answered" && w.steps[e.Step].Name != "" && !slices.Contains(w.done, e.Step) {
			w.done = append(w.done, e.Step)
		}
	}
	for _, id := range fx.Closed {
		w.closed[id] = true
	}
	if fx.CancelAll {
		clear(w.timers)
	}
	for _, name := range fx.Cancel {
		delete(w.timers, name)
	}
	for _, t := range fx.Timers {
		w.timers[t.Name] = true
	}
	for _, c := range fx.Commands {
		before, known := w.sent[c.ID]
		if known != c.Again {
			return fmt.Errorf("%s %s %d: sent before is %v, but Again is %v", c.Direction, c.Step, c.Intent, known, c.Again)
		}
		if c.Again {
			c = before
		}
		w.sent[c.ID] = c
		if err := w.checkUndoOrder(c); err != nil {
			return err
		}
		w.queue = append(w.queue, message{command: &c})
	}
	return nil
}

// checkUndoOrder checks an undo that compensation sends: no other undo is in progress, and all later steps are undone.
func (w *model) checkUndoOrder(c flow.Command) error {
	s := w.i.Step(c.Step)
	if w.leftOut(c.Step) { // it is undone on its own
		return nil
	}
	if c.Direction == flow.Undo && w.i.State == flow.Running {
		w.undoneForRetry[c.Step] = true
	}
	if c.Direction != flow.Undo || w.i.State != flow.Compensating || c.Intent != s.UndoIntent || w.undoneForRetry[c.Step] && c.Undoes == w.undoes[c.Step] {
		w.undoes[c.Step] = c.Undoes
		return nil
	}
	w.undoes[c.Step] = c.Undoes
	for _, other := range w.i.Steps {
		if _, sends := w.steps[other.Name]; sends && !sameStep(other.Name, c.Step) && !w.leftOut(other.Name) && !w.undoneForRetry[other.Name] && (other.State == flow.Undoing || other.State == flow.UndoLater || other.State == flow.UndoFailed) {
			return fmt.Errorf("%s is undone while %s is %s", c.Step, other.Name, other.State)
		}
	}
	for n := len(w.done) - 1; n >= 0 && w.done[n] != c.Step && slices.Contains(w.done, c.Step); n-- {
		if w.i.Step(w.done[n]).State == flow.Done && !w.hasItems(c.Step) {
			return fmt.Errorf("%s is undone before %s, which was done later", c.Step, w.done[n])
		}
	}
	w.done = slices.DeleteFunc(w.done, func(name string) bool { return name == c.Step })
	return nil
}

func (w *model) fire() error {
	names := make([]string, 0, len(w.timers))
	for name := range w.timers {
		names = append(names, name)
	}
	slices.Sort(names)
	name := names[w.rand.IntN(len(names))]
	delete(w.timers, name)
	w.log("timer %s", name)
	return w.react(flow.Input{Timer: name})
}

// checkEnd checks the final state, when nothing is in flight.
func (w *model) checkEnd() error {
	if !w.i.State.Over() {
		if w.i.Stuck.Reason == "" || w.m.Awaits(w.i) == "" {
			return fmt.Errorf("the saga is %s with nothing in flight, but is not reported as stuck", w.i.State)
		}
		return nil
	}
	if w.i.Stuck != (flow.Stuck{}) || w.m.Awaits(w.i) != "" {
		return fmt.Errorf("the saga is %s, and stuck: %+v", w.i.State, w.i.Stuck)
	}
	for name, step := range w.steps {
		s := w.i.Step(name)
		effects := 0
		for id, is := range w.effective {
			if c := w.sent[id]; is && c.Step == name && c.Direction == flow.Do {
				effects++
			}
		}
		if step.NothingToUndo != "" {
			continue
		}
		want := 0
		if w.i.State == flow.Completed && s.State == flow.Done {
			want = 1
		}
		if effects != want {
			return fmt.Errorf("the saga is %s, and %s took effect %d times, want %d", w.i.State, name, effects, want)
		}
		if w.i.State == flow.Completed && s.State != flow.Done && s.State != flow.Skipped && !w.leftOut(name) {
			return fmt.Errorf("the saga is completed, and %s is %s", name, s.State)
		}
	}
	return w.checkLeftOut()
}
