package saga

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// addPlanned builds a command from state, records it, and returns its description. If the command is a call, it gets
// the idempotency key of the step's intent keyIntent.
func (t *transition) addPlanned(c flow.Command, plan commandPlan, state any, keyIntent int) (string, error) {
	_, item := flow.SplitItem(c.Step)
	if plan.call == nil {
		to, payload := plan.build(state, item)
		return t.addCommand(c, to, payload)
	}
	if plan.narrow != nil {
		state = plan.narrow(state)
	}
	sent, err := t.prepareCall(&c, plan.call, state, keyIntent, item)
	if err == nil {
		t.fx.Commands = append(t.fx.Commands, c)
	}
	return sent, err
}

// keepKey makes the next call or command of a step reuse the idempotency key of the latest, whose outcome or result is
// unknown. An undo ends the reuse.
func keepKey(s *flow.Step) {
	if s.Call || !s.Carried {
		s.KeyIntent = cmp.Or(s.KeyIntent, s.Intent)
	}
}

// foldsResult reports whether the result of the step's call or command changes the state.
func (s *stepPlan) foldsResult() bool { return s.send.fold != nil }

// lacksResult reports whether the step's latest call or command has yet to deliver a result that the state needs.
func lacksResult(step *stepPlan, s *flow.Step) bool {
	return step.foldsResult() && s.Intent > 0 && !s.Carried
}

// hasLostResult reports whether the step's command has succeeded, and only an operator can supply its result.
func hasLostResult(i *flow.Instance, step *stepPlan, s *flow.Step) bool {
	return !s.Call && s.State == flow.Waiting && lacksResult(step, s) && isStuck(i, s)
}

// onResult handles the first successful reply to a call or command whose result changes the state.
func (t *transition) onResult(step *stepPlan, s *flow.Step) error {
	intent := t.in.Origin.Intent
	succeeds := step.succeedsOnReply || s.Answered && intent == s.Intent ||
		s.UndoIntent > 0 && intent <= s.Undoes // a step that was undone without this result is undone again
	if !succeeds && intent < s.Intent {
		t.fx.Ignored++
		return nil
	}
	state, err := t.foldResult(step, intent < s.Intent || t.isLeftOut(s))
	if err != nil {
		return t.onUnusableResult(step, s, err)
	}
	if succeeds {
		folded := func(_, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
		return t.onSuccess(step, s, intent, answerPlan{outcome: succeeded, fold: folded})
	}
	t.note("answered", step.name, "the "+step.send.result.of+" returned")
	t.i.Data = state
	return nil
}

// foldResult returns the state with the result in the input's reply. It fails if that state cannot be stored. Set
// onCopy if the instance may keep its own state.
func (t *transition) foldResult(step *stepPlan, onCopy bool) (state any, _ error) {
	result, err := step.send.result.resultOf(t.in.Reply)
	if err != nil {
		return nil, err
	}
	state = t.i.Data
	if onCopy {
		if state, err = t.m.copyState(state); err != nil {
			return nil, err
		}
	}
	err = catchPanic(func() error {
		state = step.send.fold(state, step.item, result)
		_, err := stored.EncodeState(t.m.state, state, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the %s succeeded, but its result cannot be added to the state: %w", step.send.result.of, err)
	}
	t.fx.Result = result
	return state, nil
}

// onUnusableResult handles a call or command that succeeded, but whose result cannot reach the state. That is no reason to
// undo it, so the step loses its deadline and waits for an operator. It stays Waiting, so that a compensation with
// another cause still undoes it.
//
// A command cannot be repeated to get its result. A reply that has the result therefore becomes a dead letter.
func (t *transition) onUnusableResult(step *stepPlan, s *flow.Step, cause error) error {
	latest := t.in.Origin.Intent == s.Intent
	s.Carried = s.Carried && !latest
	text := cause.Error()
	remedy := "fix the cause and retry the step, which keeps its key, or answer it with the result"
	if !s.Call {
		remedy = "answer the step with the result"
	}
	switch {
	case !s.Call && t.in.Reply.ContentType != "":
		return fmt.Errorf("saga: %s: step %q: %w", t.i.Ref, step.name, cause)
	case latest && t.i.State == flow.Running && !undoSent(s) && !t.isLeftOut(s):
		t.reportEnd(s, flow.StepFailed, text)
		s.State, s.EndedAt = flow.Waiting, time.Time{}
		s.Text = "result_lost: " + text
		keepKey(s)
		t.closeStep(step, s)
		t.markStuck(step.name, flow.DeadLetter, s.Text+"; "+remedy)
	case t.in.Reply.ContentType == "" || !step.undo.isSet(): // no undo can use the result
		t.ignore(step.name, text)
	default: // a redrive can still deliver the result to an undo
		return fmt.Errorf("saga: %s: step %q: %w", t.i.Ref, step.name, cause)
	}
	return nil
}

// keyExtra returns the entry of Instance.Extra that holds the intent whose idempotency key a later intent has reused.
// The undo of the later intent needs it. The entry is stored, so its name must not change.
func keyExtra(step string, intent int) string { return "key:" + step + "/" + strconv.Itoa(intent) }

// keyIntentOf returns the intent that determines the idempotency key of an intent of a step with an undo.
func (t *transition) keyIntentOf(step string, intent int) int {
	if reused, err := strconv.Atoi(t.i.Extra[keyExtra(step, intent)]); err == nil {
		return reused
	}
	return intent
}
