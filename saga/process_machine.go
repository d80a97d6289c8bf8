package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

type processMachine struct {
	baseMachine
	entries       []*entryPlan
	steps         []*stepPlan          // in order, including the members of groups
	byName        map[string]*stepPlan // the steps without Each
	each          map[string]*stepPlan // the steps with Each
	byKey         map[string]*stepPlan // the step that each event type answers by key
	pivot         *stepPlan            // nil if there is none
	completed     commandPlan
	compensated   commandPlan
	cancelOn      map[string]answerPlan // by event type
	cancelRefused commandPlan
	optional      string // the value of [flow.OptionalExtra]
	undoRetry     Retry
	undoDeadline  time.Duration
}

// entryPlan is a compiled element of Process.Steps: a single step or a group.
type entryPlan struct {
	name  string
	group bool
	cond  func(any) bool // a group's If, or nil
	steps []*stepPlan
}

// stepPlan is a compiled [Step]. The progress of a step in one instance is a [flow.Step].
type stepPlan struct {
	name              string
	kind              flow.StepKind
	group             string             // the name of its group, or of the step whose item it is
	item              string             // the key of its item, if any
	items             func(any) []string // its Each, or nil
	cond              func(any) bool     // its If, or nil
	send, undo        commandPlan
	onRefusal         func(state any, item, code string) any // or nil
	onDeadline        func(state any) any                    // or nil
	answers           map[string]answerPlan                  // by event type
	earlier           EarlierAnswers
	succeedsOnReply   bool // Succeeded is empty, so a successful reply completes the step
	deadline          time.Duration
	retry             Retry
	nothingToUndo     string
	pivot, afterPivot bool
	optional          bool
}

// declared returns the declaration of a step in an instance's progress. All items of a step share one. It returns nil
// for what has no command, answer or undo of its own: a group, and the entry of a step with Each. It also does so for a
// final command.
func (m *processMachine) declared(name string) *stepPlan {
	if step, item := flow.SplitItem(name); item != "" {
		return m.each[step]
	}
	return m.byName[name]
}

// plan is like declared, but gives each item its own plan.
func (m *processMachine) plan(name string) *stepPlan {
	step := m.declared(name)
	if _, item := flow.SplitItem(name); step != nil && item != "" {
		return step.forItem(item)
	}
	return step
}

// mayRetry reports whether the input allows another attempt of a step that has failed the given number of times.
func (t *transition) mayRetry(step *stepPlan, attempts int) bool {
	return t.hasAttempts(step.retry, attempts)
}

type commandPlan struct {
	name  string // the name of the Go type, for display
	build func(state any, item string) (to string, payload any)
	call  *callPlan           // set instead of build for a Call
	until func(any) time.Time // set instead for an Until
}

func (c commandPlan) isSet() bool { return c.build != nil || c.call != nil }

// outcome is the result that an answer reports.
type outcome int

const (
	succeeded outcome = iota + 1
	refused
	failed
)

type answerPlan struct {
	outcome outcome
	fold    func(any, any, *eventstore.RecordedEvent) (any, error)
}

func (m *processMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	i, err := m.startInstance(ref, in)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m}
	if m.optional != "" {
		i.Extra[flow.OptionalExtra] = m.optional
	}
	t.note("started", "", in.Event.Type)
	if err := t.advance(); err != nil {
		return nil, flow.Effects{}, err
	}
	t.updateStuck()
	return i, t.fx, nil
}

func (m *processMachine) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (flow.Effects, error) {
	err := m.Mismatch(i)
	if err != nil {
		return flow.Effects{}, err
	}
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m}
	switch {
	case in.Action != nil:
		err = t.onAction()
	case in.Event != nil:
		err = t.onEvent()
	case in.Reply != nil:
		err = t.onReply()
	case in.Timer != "":
		err = t.onTimer()
	default:
		err = errors.New("saga: react: there is no input")
	}
	if err == nil {
		err = t.compensateIfSettled()
	}
	if err == nil {
		err = t.resolveCancel()
	}
	if err != nil {
		return flow.Effects{}, err
	}
	t.updateStuck()
	return t.fx, nil
}

// StepNames returns the step names that instances store as their plan. App checks them at startup.
func (m *processMachine) StepNames() []string { return m.stepNames }

// Mismatch returns an error if an unfinished instance has a step that the definition lacks. Continuing would lose the
// step's answer and its undo, or repeat the step under a new name.
func (m *processMachine) Mismatch(i *flow.Instance) error {
	if i.State.Over() {
		return nil
	}
	for _, s := range i.Steps {
		known := m.declared(s.Name) != nil || flow.IsFinalStep(s.Name) || isLateReport(s) ||
			slices.ContainsFunc(m.entries, func(e *entryPlan) bool { return e.name == s.Name })
		if !known && s.State != flow.Skipped {
			return mismatchError(i, "step", s.Name)
		}
		if s.State != flow.Skipped && !m.HasKindOf(s) {
			return mismatchError(i, "the same use of Each, Wait or Until in step", s.Name)
		}
		// The undo would get a key that the provider has never seen, or the step would lose its result.
		if step := m.declared(s.Name); step != nil && s.Intent > 0 && s.Call != (step.send.call != nil) {
			return mismatchError(i, "the same choice of Send or Call in step", s.Name)
		}
	}
	if step := m.ChangedOptional(i.Extra); step != "" {
		return mismatchError(i, "the same Optional in step", step)
	}
	if !m.cancelRefused.isSet() && (i.Extra[flow.CancelExtra] != "" || owesCancelRefusal(i)) {
		return mismatchError(i, "field", "CancelRefused")
	}
	for key := range i.Extra {
		if step, early := strings.CutPrefix(key, earlyExtra); early && !strings.HasPrefix(key, lateEventExtra) && m.declared(step) == nil {
			return mismatchError(i, "step", step)
		}
	}
	return nil
}

// HasKindOf reports whether a step is declared as the kind that it started as. App checks that at startup.
func (m *processMachine) HasKindOf(s flow.Step) bool {
	step := cmp.Or(m.byName[s.Name], m.each[s.Name])
	if step == nil {
		return s.Kind == ""
	}
	return step.kind == s.Kind
}

func mismatchError(i *flow.Instance, kind, name string) error {
	return fmt.Errorf("saga: %s: version %d no longer has %s %q: restore it, and make the change under a higher Version", i.Ref, i.Version, kind, name)
}

func (m *processMachine) Awaits(i *flow.Instance) string {
	if i.State.Over() {
		return ""
	}
	const maxItems = 3 // the number of items to name
	var waits []string
	items := 0
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.declared(s.Name)
		final := step == nil && flow.IsFinalStep(s.Name)
		switch {
		case final && s.State == flow.Waiting:
			waits = append(waits, "its final command, "+s.Sent+", to be executed")
		case final && s.State == flow.RetryLater:
			waits = append(waits, "the next attempt at its final command, "+s.Sent)
		case final && s.State == flow.Refused:
			waits = append(waits, "an operator to decide about its final command, "+s.Sent)
		case step != nil && step.onlyWaits() && s.State == flow.Waiting:
			waits = append(waits, describeOnlyWait(step, s))
		case step != nil || isStuck(i, s):
			text := describeWait(i, s)
			if text != "" && step != nil && step.kind == flow.KindEach {
				items++
				if items > maxItems {
					continue
				}
			}
			if text != "" {
				waits = append(waits, text)
			}
		}
	}
	if items > maxItems {
		waits = append(waits, fmt.Sprintf("%d more of the items", items-maxItems))
	}
	return strings.Join(waits, "; ")
}

// describeWait describes what a step is waiting for, or returns "" if it is not waiting.
func describeWait(i *flow.Instance, s *flow.Step) string {
	switch {
	case s.State == flow.Undoing, s.ReplacesUndo():
		return s.Name + " to be undone (" + s.Sent + ")"
	case s.State == flow.UndoLater:
		return "the next attempt to undo " + s.Name
	case isStuck(i, s):
		return "an operator to decide about " + s.Name
	case s.State == flow.RetryLater:
		return "the next attempt of " + s.Name
	case s.State == flow.Waiting && i.State == flow.Running && s.Call && !s.Carried:
		return "the result of " + s.Name + " (" + s.Sent + ")"
	case s.State == flow.Waiting && i.State == flow.Running:
		return "an answer to " + s.Name + " (" + s.Sent + ")"
	}
	return ""
}
