package saga_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// TestTreeModel runs random trees of steps on the machine, with refusals, faults, deadlines, cancellations and answers at
// any time. Nothing may be kept, lost, undone out of order or started during a compensation, and every instance ends.
func TestTreeModel(t *testing.T) {
	t.Parallel()
	ends := map[flow.State]int{}
	for seed := range uint64(max(testscale.N(100_000), 1000)) {
		w := newTreeWorld(seed)
		if err := w.run(t.Context()); err != nil {
			t.Fatalf("seed %d: %v\n%s\n%s", seed, err, w.def.Diagram(), strings.Join(w.log, "\n"))
		}
		ends[w.i.State]++
	}
	if ends[flow.Completed] < 100 || ends[flow.Compensated] < 100 {
		t.Errorf("got the ends %v, want many of both", ends)
	}
}

// treeWorld plays the dispatchers, the timers and the outside world of one instance.
type treeWorld struct {
	*treeProgram
	def        saga.Definition
	m          flow.Machine
	i          *flow.Instance
	before     flow.Instance // as it was before the latest reaction
	byName     map[string]treeStep
	cancels    bool
	commands   []flow.Command // sent, and not yet executed
	replies    []flow.Input
	events     []flow.Input
	timers     map[string]bool
	closed     map[uuid.UUID]bool
	inEffect   map[string]bool // by the name of a step
	mayReorder map[string]bool // steps whose success may be late
	log        []string
}

func newTreeWorld(seed uint64) *treeWorld {
	p := &treeProgram{Rand: rand.New(rand.NewPCG(seed, 1))}
	w := &treeWorld{
		treeProgram: p, def: p.define(), cancels: seed%4 == 0, before: flow.Instance{State: flow.Running},
		timers: map[string]bool{}, closed: map[uuid.UUID]bool{}, inEffect: map[string]bool{}, mayReorder: map[string]bool{},
	}
	w.byName = p.steps()
	for name, s := range w.byName {
		w.mayReorder[name] = s.treeNode == p.wait
	}
	if p.wait == nil {
		return w
	}
	items := []string{""}
	if p.wait.each || p.wait.inChild() {
		items = append([]string{"stray"}, treeItems...)
	}
	for _, item := range items {
		if p.IntN(6) == 0 {
			w.events = append(w.events, treeEvent("veto", treeVeto{item}))
		} else {
			w.events = append(w.events, treeEvent("signal", treeSignal{item}))
		}
	}
	return w
}

func treeEvent(name string, payload any) flow.Input {
	data, _ := eventstore.Msgpack.Marshal(payload)
	e := eventstore.EventData{Type: name, SchemaVersion: 1, ContentType: eventstore.Msgpack.ContentType(), Data: data}
	return flow.Input{Now: treeNow, Event: &eventstore.RecordedEvent{EventData: e}, Payload: payload, ByKey: true}
}

type treePreparer struct{}

func (treePreparer) Prepare(_ context.Context, _ string, payload any) (flow.Command, error) {
	return flow.Command{Payload: payload}, nil
}

func (w *treeWorld) run(ctx context.Context) error {
	parts, err := flow.PartsOf(w.def)
	if err != nil {
		return err
	}
	w.m = parts.Machine
	var fx flow.Effects
	w.i, fx, err = w.m.Begin(ctx, treePreparer{}, flow.Ref{Saga: "tree", Key: "1", Run: 1}, treeEvent("begun", treeBegun{}))
	for range 50_000 {
		if _, refused := errors.AsType[*saga.ActionError](err); err != nil && !refused {
			return err
		}
		if err := w.record(fx); err != nil {
			return err
		}
		in, ok := w.nextInput()
		if !ok {
			return w.checkEnd()
		}
		in.Now = treeNow
		w.before = flow.Instance{State: w.i.State, Steps: slices.Clone(w.i.Steps)}
		fx, err = w.m.React(ctx, treePreparer{}, w.i, in)
	}
	return errors.New("the instance does not come to rest")
}

// record checks and notes the effects of a reaction.
func (w *treeWorld) record(fx flow.Effects) error {
	for _, h := range fx.History {
		w.log = append(w.log, h.Kind+" "+h.Step+" "+h.Text)
	}
	maps.DeleteFunc(w.timers, func(name string, _ bool) bool { return fx.CancelAll || slices.Contains(fx.Cancel, name) })
	for _, timer := range fx.Timers {
		w.timers[timer.Name] = true
	}
	for _, id := range fx.Closed {
		w.closed[id] = true
	}
	for _, c := range fx.Commands {
		if err := w.checkCommand(c); err != nil {
			return err
		}
		if !c.Again && !w.closed[c.ID] {
			w.commands = append(w.commands, c)
		}
	}
	return nil
}

func (w *treeWorld) checkCommand(c flow.Command) error {
	s, ok := w.byName[c.Step]
	if !ok {
		return fmt.Errorf("%q is not the name of a step", c.Step)
	}
	var want treeCommand
	if s.key >= 0 {
		want.Key = treeItems[s.key]
	}
	if s.item >= 0 {
		want.Item = treeItems[s.item]
	}
	if !c.Again && c.Payload != want {
		return fmt.Errorf("%s has sent %v, want %v", s, c.Payload, want)
	}
	stopped := func(p *flow.Step) bool {
		p = w.before.Step(p.Name)
		return p != nil && p.Kind == flow.KindChild && p.State != flow.Waiting
	}
	if c.Direction == flow.Do && (w.before.State != flow.Running || w.within(s, stopped)) {
		return fmt.Errorf("%s starts during a compensation", s)
	}
	if c.Direction != flow.Undo || c.Intent > 1 || w.mayReorder[c.Step] {
		return nil
	}
	for name := range w.inEffect {
		if later := w.byName[name]; !w.mayReorder[name] && s.precedes(later) && !w.leftOutWithout(s, later) {
			return fmt.Errorf("%s is undone before %s", s, later)
		}
	}
	return nil
}

// within reports whether a step, or one that contains it, has started and meets a condition.
func (w *treeWorld) within(s treeStep, meets func(*flow.Step) bool) bool {
	return slices.ContainsFunc(s.lineage(), func(around treeStep) bool {
		p := w.i.Step(around.String())
		return p != nil && meets(p)
	})
}

func (w *treeWorld) isLeftOut(p *flow.Step) bool {
	_, ok := flow.LeftOut(w.i.Extra, p.Name)
	return ok
}

// leftOutWithout reports whether s is in something that was left out, and other is not.
func (w *treeWorld) leftOutWithout(s, other treeStep) bool {
	return w.within(s, func(p *flow.Step) bool {
		return w.isLeftOut(p) && !slices.Contains(other.lineage(), w.byName[p.Name])
	})
}

// nextInput lets the world act until it has an input. It reports false if the world is at rest.
func (w *treeWorld) nextInput() (flow.Input, bool) {
	for {
		switch dice, idle := w.IntN(100), len(w.commands)+len(w.replies) == 0; {
		case len(w.events) > 0 && (dice < 4 || idle && dice < 80):
			return w.takeEvent(), true
		case len(w.timers) > 0 && (dice == 4 || idle):
			timer := slices.Sorted(maps.Keys(w.timers))[w.IntN(len(w.timers))]
			delete(w.timers, timer)
			return flow.Input{Timer: timer}, true
		case dice == 5 && w.cancels:
			return flow.Input{Action: &flow.Action{Name: flow.ActionCancel, Actor: "operator", Reason: "test"}}, true
		case len(w.commands) > 0 && dice%2 == 0:
			w.execute()
		case len(w.replies) > 0: // the replies of one step arrive in order
			step := w.replies[w.IntN(len(w.replies))].Origin.Step
			n := slices.IndexFunc(w.replies, func(in flow.Input) bool { return in.Origin.Step == step })
			in := w.replies[n]
			w.replies = slices.Delete(w.replies, n, n+1)
			return in, true
		case !idle || len(w.events) > 0:
		case w.i.Stuck.Reason != "":
			return flow.Input{Action: w.repair()}, true
		default:
			return flow.Input{}, false
		}
	}
}

// repair returns an operator's action for the stuck step. It names the step, or all of its kind.
func (w *treeWorld) repair() *flow.Action {
	a := &flow.Action{Name: flow.ActionRetry, Step: w.i.Stuck.Step, Actor: "operator", Reason: "test"}
	if s := w.i.Step(a.Step); s.Kind == flow.KindWait && s.State == flow.Waiting { // its event will not come
		a.Name = flow.ActionAnswer
	}
	if w.IntN(2) == 0 {
		a.Step, _ = flow.SplitItem(a.Step)
	}
	return a
}

func (w *treeWorld) takeEvent() flow.Input {
	n := w.IntN(len(w.events))
	in := w.events[n]
	w.events = slices.Delete(w.events, n, n+1)
	in.Event.RecordedAt = treeNow.Add(time.Duration(w.IntN(3)) * time.Hour) // perhaps after a DeadlineAt
	signal, succeeds := in.Payload.(treeSignal)
	if !succeeds || signal.Item == "stray" {
		return in
	}
	s := treeStep{w.wait, -1, -1}
	if item := slices.Index(treeItems, signal.Item); w.wait.each {
		s.item = item
	} else {
		s.key = item
	}
	w.inEffect[s.String()] = true
	return in
}

// execute runs a command. Those of one step run in order.
func (w *treeWorld) execute() {
	step := w.commands[w.IntN(len(w.commands))].Step
	n := slices.IndexFunc(w.commands, func(c flow.Command) bool { return c.Step == step })
	c := w.commands[n]
	w.commands = slices.Delete(w.commands, n, n+1)
	reply := &flow.Reply{Command: c.ID, State: flow.ReplyDone}
	switch luck := w.IntN(40); {
	case luck == 0, w.closed[c.ID] && luck < 20:
		reply.State = flow.ReplyRefused
	case c.Direction == flow.Undo:
		delete(w.inEffect, step)
	case luck == 1:
		reply.State = flow.ReplyFailed
		w.inEffect[step] = true
	case luck == 2:
		reply.State, reply.Effect = flow.ReplyRefused, refusals.Evident
		w.inEffect[step] = true
	default:
		w.inEffect[step] = true
	}
	w.replies = append(w.replies, flow.Input{Reply: reply, Origin: flow.Origin{ID: c.ID, Step: step, Direction: c.Direction, Intent: c.Intent}})
}

func (w *treeWorld) checkEnd() error {
	if !w.i.State.Over() {
		return fmt.Errorf("the instance is %s and not stuck, but nothing is pending: it awaits %q", w.i.State, w.m.Awaits(w.i))
	}
	skipped := func(p *flow.Step) bool { return p.State == flow.Skipped }
	for name := range w.inEffect {
		if s := w.byName[name]; !w.within(s, skipped) && (w.i.State == flow.Compensated || w.within(s, w.isLeftOut)) {
			return fmt.Errorf("%s was not undone", s)
		}
	}
	for n := range w.i.Steps {
		p := &w.i.Steps[n]
		s, ok := w.byName[p.Name]
		switch {
		case !ok:
			return fmt.Errorf("%q is not the name of a step", p.Name)
		case w.i.State == flow.Completed && p.Intent > 0 && !w.within(s, w.isLeftOut) && !w.inEffect[p.Name]:
			return fmt.Errorf("the instance has completed without the effect of %s", s)
		case p.Kind == flow.KindChild && (w.told(s) > 1 || w.isLeftOut(p) && w.told(s) == 0):
			return fmt.Errorf("the state has learnt %d times that %s gave up", w.told(s), s)
		case p.Kind == flow.KindChild && (p.State == flow.Waiting || p.State == flow.Undoing):
			return fmt.Errorf("%s is %s after the end", s, p.State)
		}
	}
	return nil
}

// told returns how often the OnRefusal of a child was called.
func (w *treeWorld) told(child treeStep) int {
	state := w.i.Data.(treeState)
	switch {
	case child.item >= 0:
		return state.Told[child.name+" "+treeItems[child.item]]
	case child.key >= 0:
		return state.Parts[treeItems[child.key]].Told[child.name]
	}
	return state.Told[child.name]
}
