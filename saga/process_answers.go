package saga

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The functions in this file take an event to the step, item or child that it answers. An answer whose item or child the
// instance does not run is a stray. It is dropped and counted, and never makes the instance stuck.

// maxEarlyItems limits the early answers that one step holds for items that are not known yet.
const maxEarlyItems = MaxItems

// NamedItem implements [flow.ItemRouter].
func (m *processMachine) NamedItem(part flow.EventPart) (step string, ok bool, _ error) {
	declared := m.byKey[part.Event.Type]
	if declared == nil || declared.answers[part.Event.Type].key.item == nil {
		return "", false, nil
	}
	item, err := declared.answers[part.Event.Type].key.item(part.Payload, part.Event)
	if m.nesting.HasKey(declared.name) {
		item = flow.EscapeKey(item)
	}
	if err != nil || checkItemKey(item) != "" {
		return "", true, err
	}
	return flow.ItemStep(declared.name, item), true, nil
}

// findAnswered returns the stored name of the step that the input event answers, and whether it answers any. It prefers the
// step whose command caused the event to the step that awaits the event by key, unless the event names another item of it.
// The name is empty if the event's item is invalid.
func (t *transition) findAnswered() (name string, ok bool, err error) {
	e, origin := t.in.Event, t.in.Origin
	cause := t.m.declared(origin.Step)
	caused := origin.Direction == flow.Do && cause != nil && cause.answers[e.Type].outcome != 0
	keyed := t.m.byKey[e.Type]
	if !t.in.ByKey || keyed == nil || caused && cause != keyed {
		return origin.Step, caused, nil
	}
	name, hasItem, err := t.m.NamedItem(flow.EventPart{Event: e, Payload: t.in.Payload})
	if !hasItem {
		name = keyed.name
	}
	if !caused || name != origin.Step {
		t.in.Origin = flow.Origin{} // if a command caused the event, it belongs to another step
	}
	return name, true, err
}

// deliverAnswer applies the input event to the named step of this sequence, or of a child inside it.
func (t *transition) deliverAnswer(name string) error {
	child := t.childWith(name)
	if child == nil {
		return t.deliverToStep(name)
	}
	switch s := t.i.Step(child.name); {
	case s != nil && s.State == flow.Skipped, s == nil && !t.mayStart(child):
		t.dropStray(name)
		return nil
	case s != nil:
	case t.i.State == flow.Running: // the child stores an early answer
		return t.within(child).deliverAnswer(name)
	case !t.needsLateUndo(name):
		t.ignore(name, t.in.Event.Type+", for a step that will not start")
		return nil
	default: // the child undoes a success, although it has never started
		t.appendChild(child, flow.Undone)
	}
	return t.continueAfter(child, func(c *transition) error {
		if err := c.deliverAnswer(name); err != nil {
			return err
		}
		return c.resume()
	})
}

func (t *transition) deliverToStep(name string) error {
	step := t.seq.plan(name)
	if step == nil || step.item != "" && t.i.Step(name) == nil && !t.mayStart(step) {
		t.dropStray(name)
		return nil
	}
	return t.onAnswer(step, step.answers[t.in.Event.Type])
}

// needsLateUndo reports whether the input event calls for an undo or a report, if its step will never start.
func (t *transition) needsLateUndo(name string) bool {
	step := t.m.declared(name)
	return step.answers[t.in.Event.Type].outcome == succeeded && (step.undo.isSet() || t.compensatesDespite(step))
}

func (t *transition) appendChild(child *stepPlan, state flow.StepState) {
	t.i.Steps = append(t.i.Steps, flow.Step{Name: child.name, Kind: flow.KindChild, State: state, BeganAt: t.now})
}

// mayStart reports whether an item or child that has not started may do so later, or might have without the compensation.
func (t *transition) mayStart(step *stepPlan) bool {
	group := t.i.Step(step.group)
	switch {
	case group != nil && group.State == flow.Skipped, t.i.State == flow.Completed:
		return false
	case step.item == "":
		return true
	case t.i.State == flow.Running:
		return group == nil || group.State == flow.Refused // an operator can have an invalid list made again
	case step.child != nil:
		return t.hasPart(step)
	}
	return t.isListed(step)
}

// isListed reports whether the Each of an item's step would return the item now.
func (t *transition) isListed(item *stepPlan) bool {
	return slices.Contains(t.previewItems(t.seq.withEach(item.group)), item.item)
}

// previewItems returns the items of a step before its time. A function that needs the results of earlier steps may panic
// then, and has no items yet.
func (t *transition) previewItems(step *stepPlan) (items []string) {
	_ = catchPanic(func() error {
		items = step.items(t.i.Data)
		return nil
	})
	return items
}

// mayStoreEarly reports whether the instance can hold the input event for a step that has not started. The name of an item
// is stored unencrypted, and anyone who can cause such events can make up any number of them.
func (t *transition) mayStoreEarly(step *stepPlan) bool {
	base, item := flow.SplitItem(step.name)
	if _, replaces := t.i.Extra[earlyExtra+step.name]; replaces || item == "" || t.knowsItem(step) {
		return true
	}
	held, prefix := 0, earlyExtra+flow.ItemStep(base, "")
	for key := range t.i.Extra {
		if strings.HasPrefix(key, prefix) {
			held++
		}
	}
	return held < maxEarlyItems && !t.isPersonal(item)
}

// knowsItem reports whether the state already lists the item of a step, or has the part of the child around it.
func (t *transition) knowsItem(step *stepPlan) bool {
	if t.seq.part == nil {
		return t.isListed(step)
	}
	_, ok := t.seq.part.get(t.i.Data, flow.UnescapeKey(t.seq.key))
	return ok
}

func (t *transition) isPersonal(item string) bool {
	return personal.SourceOf(t.in.Payload, []string{item, flow.UnescapeKey(item)}) != ""
}

// dropStray drops the input event, which is for the named step.
func (t *transition) dropStray(name string) {
	e := t.in.Event
	step, item := flow.SplitItem(name)
	text := e.Type + ", for a step that does not run"
	switch {
	case name == "":
		step, text = t.m.byKey[e.Type].name, e.Type+", for an item that is empty, too long or not printable"
	case t.isPersonal(item):
		text = e.Type + ", for an item that is a personal value"
	case item != "":
		text = fmt.Sprintf("%s, for the item %q, which the instance does not run", e.Type, item)
	}
	t.ignore(step, text)
	t.fx.Strays = append(t.fx.Strays, flow.Stray{Type: e.Type, Event: t.in.StoredEvent().ID})
}

// earlySteps returns the sorted names of the steps that have an early answer.
func earlySteps(i *flow.Instance) (names []string) {
	for key := range i.Extra {
		if name, ok := strings.CutPrefix(key, earlyExtra); ok && !strings.HasPrefix(key, lateEventExtra) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// holderOf returns the item or child of this sequence that is or contains a stored step, or nil.
func (t *transition) holderOf(name string) *stepPlan {
	if step := t.seq.plan(name); step != nil && step.item != "" {
		return step
	}
	return t.childWith(name)
}

// dropEarlyStrays drops the early answers for what a step with items or steps has not started, and now never will.
func (t *transition) dropEarlyStrays(step *stepPlan) {
	for _, name := range earlySteps(t.i) {
		holder := t.holderOf(name)
		if holder == nil || holder.name != step.name && holder.group != step.name {
			continue
		}
		if s := t.i.Step(holder.name); s == nil || s.State == flow.Skipped {
			t.dropEarlyStray(name)
		}
	}
}

func (t *transition) dropEarlyStray(name string) {
	if e, err := decodeEarly(t.i.Extra[earlyExtra+name]); err == nil {
		t.fx.Strays = append(t.fx.Strays, flow.Stray{Type: e.Type, Event: e.ID})
	}
	delete(t.i.Extra, earlyExtra+name)
	t.note("ignored", stepBase(name), "early answer dropped: the instance does not run "+name)
}

// takeEarlyItems is [transition.takeEarlySuccesses] for the items and children that have not started. Such a child
// counts as running, and takes its answers when it is stopped.
func (t *transition) takeEarlyItems() error {
	for _, name := range earlySteps(t.i) {
		switch holder := t.holderOf(name); {
		case holder == nil || t.i.Step(holder.name) != nil:
		case !t.mayStart(holder):
			t.dropEarlyStray(name)
		case holder.child != nil:
			t.appendChild(holder, flow.Waiting)
		default:
			if err := t.takeEarlySuccess(holder); err != nil {
				return err
			}
		}
	}
	return nil
}
