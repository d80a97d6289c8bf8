package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

type processMachine struct {
	baseMachine
	stepTree
	root           *sequence
	byKey          map[string]*stepPlan // the step that each event type answers by key
	completed      commandPlan
	compensated    commandPlan
	cancelOn       map[string]answerPlan // by event type
	cancelRefused  commandPlan
	onCompensation func(state any, cause Cause) any // or nil
	optional       string                           // the value of [flow.OptionalExtra]
	undoRetry      Retry
	undoDeadline   time.Duration
}

// entryPlan is a compiled element of a list of steps: a single step or a group.
type entryPlan struct {
	name  string
	group bool
	cond  func(any) bool // a group's If, or nil
	steps []*stepPlan
}

// stepPlan is a compiled [Step]. The progress of a step in one instance is a [flow.Step].
type stepPlan struct {
	name              string
	kind              flow.StepKind      // as it is stored
	does              flow.StepKind      // the kind of its Do, and so of its items
	child             *sequence          // its steps, or nil
	group             string             // the name of its group, or of the step whose item it is
	item              string             // the key of its item, if any; that of a child is escaped
	items             func(any) []string // its Each, or nil
	cond              func(any) bool     // its If, or nil
	send, undo        commandPlan
	onRefusal         func(state any, item, code string) any // or nil
	onDeadline        func(state any) any                    // or nil
	answers           map[string]answerPlan                  // by event type
	earlier           EarlierAnswers
	succeedsOnReply   bool // Succeeded is empty, so a successful reply completes the step
	deadline          time.Duration
	deadlineAt        func(any) time.Time // or nil
	retry             Retry
	nothingToUndo     string
	pivot, afterPivot bool
	optional          bool
}

type commandPlan struct {
	name   string // the name of the Go type, for display
	build  func(state any, item string) (to string, payload any)
	call   *callPlan           // set instead of build for a Call
	until  func(any) time.Time // set instead for an Until
	result *resultPlan         // set together with fold
	fold   resultFold          // nil if the result is discarded
	// narrow returns the state that a call stores. If it is nil, that is the whole state.
	narrow func(any) any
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
	key     *untypedKey // nil if only the step's command can cause the event
	fold    func(any, any, *eventstore.RecordedEvent) (any, error)
}

func (m *processMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	i, err := m.startInstance(ref, in)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m, seq: m.root}
	if m.optional != "" {
		i.Extra[flow.OptionalExtra] = m.optional
	}
	if m.storedNesting != "" {
		i.Extra[flow.NestingExtra] = m.storedNesting
	}
	t.note("started", "", in.Event.Type)
	if err := cmp.Or(t.advance(), t.checkParts(), t.checkDeadlines()); err != nil {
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
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m, seq: m.root}
	switch {
	case in.Action != nil:
		err = t.onAction()
	case in.Event != nil:
		err = t.onEvent()
	case in.Reply != nil:
		err = t.at(in.Origin.Step, (*transition).onReply)
	case in.Timer != "":
		step, _ := splitTimer(in.Timer)
		err = t.at(step, (*transition).onTimer)
	default:
		err = errors.New("saga: react: there is no input")
	}
	if err == nil {
		err = t.compensateIfSettled()
	}
	if err == nil {
		err = t.resolveCancel()
	}
	if err == nil {
		err = t.deliverOverruled()
	}
	if err == nil {
		err = cmp.Or(t.checkParts(), t.checkDeadlines())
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
	if m.ChangedNesting(i.Extra) {
		return mismatchError(i, "the children and their steps", i.Extra[flow.NestingExtra])
	}
	for _, s := range i.Steps {
		known := m.declares(s.Name) || flow.IsFinalStep(s.Name) || isLateReport(s)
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
	if !m.cancelRefused.isSet() && (i.Extra[flow.CancelExtra] != "" && len(m.cancelOn) == 0 || owesCancelRefusal(i)) {
		return mismatchError(i, "field", "CancelRefused")
	}
	for _, step := range earlySteps(i) {
		if m.declared(step) == nil {
			return mismatchError(i, "step", step)
		}
	}
	return nil
}

// HasKindOf reports whether a step is declared as the kind that it started as. App checks that at startup.
func (m *processMachine) HasKindOf(s flow.Step) bool {
	name, _, item := m.nesting.Split(s.Name)
	switch step := m.steps[name]; {
	case step == nil:
		return s.Kind == ""
	case item != "":
		return step.does == s.Kind
	default:
		return step.kind == s.Kind
	}
}

func mismatchError(i *flow.Instance, kind, name string) error {
	return fmt.Errorf("saga: %s: version %d no longer has %s %q: restore it, and make the change under a higher Version", i.Ref, i.Version, kind, name)
}
