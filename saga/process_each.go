package saga

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// MaxItems is the largest number of items that [Step.Each] may return. The progress of all items is written at each
// reaction.
const MaxItems = 200

const (
	maxItemKey = 200 // in bytes

	// settleTime is how long a refused item waits for the answers of the other items before the instance compensates.
	settleTime = 10 * time.Second
	// settleTimer is the suffix of the timer for settleTime, and settleExtra is the entry of Instance.Extra that names its
	// step. The name of a child follows it for the steps of that child. Both are stored.
	settleTimer = "/settle"
	settleExtra = "settle:"
)

// SendEach is [Send] for a step with [Step.Each]. f builds the command of one item:
//
//	func (o Order) reserve(sku string) (string, Reserve) { return sku, Reserve{o.ID, o.Quantities[sku]} }
func SendEach[S, C any](f func(state S, item string) (to string, command C)) Command[S] {
	c := Command[S]{payload: reflect.TypeFor[C](), perItem: true}
	if f != nil {
		c.build = func(s S, item string) (string, any) { return f(s, item) }
	}
	return c
}

// forItem returns the plan of one item of a step with Each.
func (s *stepPlan) forItem(item string) *stepPlan {
	bound := *s
	bound.name = flow.ItemStep(s.name, item)
	bound.group = s.name
	bound.item = item
	bound.kind = s.does
	bound.items = nil
	bound.cond = nil
	return &bound
}

// itemsOf yields the progress of the items of the named step.
func itemsOf(i *flow.Instance, step string) iter.Seq[*flow.Step] {
	prefix := flow.ItemStep(step, "")
	return func(yield func(*flow.Step) bool) {
		for n := range i.Steps {
			if strings.HasPrefix(i.Steps[n].Name, prefix) && !yield(&i.Steps[n]) {
				return
			}
		}
	}
}

// enterEach starts a step with Each unless it has already started, and reports whether it is done.
func (t *transition) enterEach(step *stepPlan) (bool, error) {
	if t.i.Step(step.name) == nil && t.begin(step) {
		if err := t.startItems(step); err != nil {
			return false, err
		}
	}
	s := t.i.Step(step.name)
	if s.State != flow.Waiting {
		return s.State == flow.Done || s.State == flow.Skipped, nil
	}
	if t.i.Extra[t.settleKey()] != "" {
		return false, nil
	}
	for item := range itemsOf(t.i, step.name) {
		if item.State != flow.Done && !t.isLeftOut(item) {
			return false, nil
		}
	}
	if err := t.compensateIfAllLeftOut(step); err != nil || t.i.State != flow.Running {
		return false, err
	}
	s.State, s.EndedAt = flow.Done, t.now
	return true, nil
}

// startItems chooses the items of a step and sends their commands. If the list is invalid, it sends none and makes the
// instance stuck.
func (t *transition) startItems(step *stepPlan) error {
	items, fault := t.listItems(step)
	if fault != "" {
		s := t.i.Step(step.name)
		t.reportEnd(s, flow.StepFailed, fault)
		s.State, s.Text = flow.Refused, "invalid_items: "+fault
		t.markStuck(step.name, flow.DeadLetter, s.Text)
		return nil
	}
	if len(items) == 0 {
		t.note("answered", step.name, "it has no items")
	}
	t.i.Steps = slices.Grow(t.i.Steps, len(items))
	t.fx.Commands = slices.Grow(t.fx.Commands, len(items))
	for _, item := range items {
		if err := t.startStep(step.forItem(item)); err != nil || t.i.State != flow.Running {
			return err
		}
	}
	t.dropEarlyStrays(step)
	return nil
}

// listItems returns the items of a step in their stored form, or else the first fault of the list with its remedy.
func (t *transition) listItems(step *stepPlan) (items []string, fault string) {
	keys := step.items(t.i.Data)
	if fault := checkItems(keys, t.i.Data); fault != "" {
		return nil, fault
	}
	if step.child == nil {
		// The list may be part of the state, which an early answer or a missed deadline changes while the items start.
		return slices.Clone(keys), t.checkSize(step, keys)
	}
	for _, key := range keys {
		item := flow.EscapeKey(key)
		if len(item) > maxItemKey {
			return nil, fmt.Sprintf("Each returned the key %.40q, which has %d bytes once its colons and percent signs are escaped, more than %d: return a shorter ID",
				key, len(item), maxItemKey)
		}
		if !t.hasPart(step.forItem(item)) {
			return nil, fmt.Sprintf("Each returned the key %q, which the map of Child lacks: add its entry before the step starts", key)
		}
		items = append(items, item)
	}
	return items, t.checkSize(step, items)
}

// checkItems describes the first fault in the result of Each, with its remedy. It returns "" if there is none.
func checkItems(items []string, state any) string {
	if len(items) > MaxItems {
		return fmt.Sprintf("Each returned %d items, more than %d: limit the list where it enters the system, or let an item stand for several", len(items), MaxItems)
	}
	// This comes first, because the other faults quote the key.
	if field := personal.SourceOf(state, items); field != "" {
		return fmt.Sprintf("Each returned a key with the personal value of %s, and keys are stored unencrypted: return an ID or an index instead", field)
	}
	seen := make(map[string]bool, len(items))
	for n, item := range items {
		switch fault := checkItemKey(item); {
		case item == "":
			return fmt.Sprintf("Each returned an empty key at index %d: give every item a key", n)
		case fault != "":
			return "Each returned " + fault
		case seen[item]:
			return fmt.Sprintf("Each returned the key %q twice: merge the items, or give each its own key", item)
		}
		seen[item] = true
	}
	return ""
}

// checkItemKey describes a key that no item can have, with its remedy. It returns "" for any other.
func checkItemKey(item string) string {
	switch {
	case item == "":
		return "an empty key: give every item a key"
	case len(item) > maxItemKey:
		return fmt.Sprintf("the key %.40q, which has %d bytes, more than %d: return a shorter ID", item, len(item), maxItemKey)
	case !safetext.Valid(item) || strings.ContainsFunc(item, unicode.IsControl):
		return fmt.Sprintf("the key %q, which is not printable UTF-8 text: encode it", item)
	}
	return ""
}

func (t *transition) settleKey() string { return settleExtra + t.seq.name }

// onItemRefused lets the other items of the step answer before the instance compensates. An item whose outcome is known
// needs one undo or none, where an item in flight may need two. The state also learns of every refusal.
func (t *transition) onItemRefused(item *stepPlan) {
	if t.i.Extra[t.settleKey()] == "" {
		t.i.Extra[t.settleKey()] = item.group
		t.setTimer(flow.Timer{Name: item.group + settleTimer, After: settleTime, Description: "stops waiting for the items of " + item.group + ", then " + t.seq.givingUp})
	}
}

// compensateIfSettled starts compensation if an item was refused, and no other item awaits the answer to its command.
func (t *transition) compensateIfSettled() error {
	step := t.i.Extra[t.settleKey()]
	if step == "" {
		return nil
	}
	for item := range itemsOf(t.i, step) {
		if item.State == flow.Waiting && item.Kind != flow.KindWait && !isStuck(t.i, item) {
			return nil
		}
	}
	return t.compensate("")
}

func (t *transition) stopSettling() {
	if step := t.i.Extra[t.settleKey()]; step != "" {
		delete(t.i.Extra, t.settleKey())
		t.cancelTimers(step + settleTimer)
	}
}

// hasInvalidItems reports whether s is a step whose list of items has made the instance stuck.
func (t *transition) hasInvalidItems(s *flow.Step) bool {
	return t.seq.withEach(s.Name) != nil && t.i.State == flow.Running && isStuck(t.i, s)
}

// onInvalidItemsAction applies an operator's retry or answer to a step whose list of items is invalid.
func (t *transition) onInvalidItemsAction(step *stepPlan, s *flow.Step) error {
	switch a := t.in.Action; {
	case a.Name == flow.ActionRetry:
		t.noteAction(s.Name, "listing the items again")
		t.clearStuck(s.Name)
		s.State, s.Text = flow.Waiting, ""
		if err := t.startItems(step); err != nil {
			return err
		}
		return t.advance()
	case a.Event != nil:
		return t.actionError(s.Name, "no item has started, so an event answers nothing", "answer it without an event, or retry it")
	}
	return t.answerStep(step, s)
}
