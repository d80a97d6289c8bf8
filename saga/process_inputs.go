package saga

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// transition applies one input to an instance of a Process.
type transition struct {
	*recorder
	m   *processMachine
	seq *sequence // the steps of the process, or of the child that the transition works on
}

func (t *transition) onEvent() error {
	e := t.in.Event
	if request, ok := t.m.cancelOn[e.Type]; ok && t.in.ByKey {
		return t.onCancelEvent(request)
	}
	name, ok, err := t.findAnswered()
	if err != nil {
		return err
	}
	if !ok {
		if _, starts := t.m.starts[e.Type]; starts {
			t.ignore("", flow.RunningPrefix+e.Type)
		} else {
			t.ignore(t.in.Origin.Step, "not an expected answer: "+e.Type)
		}
		return nil
	}
	return t.deliverAnswer(name)
}

// onAnswer applies the input event to a step of this sequence.
func (t *transition) onAnswer(step *stepPlan, answer answerPlan) error {
	e := t.in.Event
	s := t.i.Step(step.name)
	if s == nil {
		return t.onEarlyAnswer(step, answer, e.Type)
	}
	if answer.outcome == succeeded && t.isCausedByUndo(s) { // undoing the step again might never end
		t.reportLate(s.Name, fmt.Sprintf(`the undo of %s has caused its success event %s, whose key should then be ""`, s.Name, e.Type))
		return nil
	}
	if err := t.fireOvertaken(step, s, e.RecordedAt); err != nil {
		return err
	}
	s = t.i.Step(step.name)
	intent := cmp.Or(t.in.Origin.Intent, s.Intent)
	if s.KeyIntent > 0 && intent >= s.KeyIntent { // calls with the same key are one request to the provider
		intent = s.Intent
	}
	awaitsResult := intent == s.Intent && lacksResult(step, s) && !undoSent(s) &&
		(s.State == flow.Waiting || s.KeyIntent > 0 && s.State != flow.Done && t.i.State == flow.Running)
	switch {
	case awaitsResult && s.Answered:
		t.ignore(step.name, e.Type+", when the step had already succeeded")
		return nil
	case awaitsResult && answer.outcome == succeeded: // later steps need the result in the state
		s.Answered = true
		t.note("answered", step.name, e.Type+", before the call returned")
		return t.fold(answer)
	case answer.outcome == succeeded:
		return t.onSuccess(step, s, intent, answer)
	}
	s.Void = s.Void || intent == s.Intent
	// This answer resolves the unknown outcome of a pivot that was given up, or of a call that waits for a retry.
	outcomeUnknown := t.i.State == flow.Running && (s.State == flow.Refused && step.pivot || s.State == flow.RetryLater && s.KeyIntent > 0)
	if intent != s.Intent || s.State != flow.Waiting && !outcomeUnknown {
		t.ignore(step.name, fmt.Sprintf("%s, when the step was %s", e.Type, s.State))
		return nil
	}
	if err := t.fold(answer); err != nil {
		return err
	}
	if outcomeUnknown {
		s.EndedAt = time.Time{}
	}
	t.clearStuck(step.name)
	s.KeyIntent = 0
	if answer.outcome == refused {
		return t.refuse(step, s, e.Type)
	}
	return t.fail(step, s, e.Type)
}

// AnsweredBy implements [flow.AnswerMatcher].
func (m *processMachine) AnsweredBy(i *flow.Instance, eventType string) []string {
	var names []string
	for _, s := range i.Steps {
		if step := m.declared(s.Name); step != nil && s.Intent > 0 {
			if _, ok := step.answers[eventType]; ok {
				names = append(names, s.Name)
			}
		}
	}
	return names
}

// fold applies the input event to the instance's state.
func (t *transition) fold(a answerPlan) (err error) {
	t.i.Data, err = a.fold(t.i.Data, t.in.Payload, t.in.Event)
	return err
}

// onSuccess handles an event or reply that reports the success of one of a step's intents.
func (t *transition) onSuccess(step *stepPlan, s *flow.Step, intent int, answer answerPlan) error {
	if intent < s.Intent {
		return t.onSupersededSuccess(step, s, intent, answer)
	}
	pending := s.State == flow.Waiting || s.State == flow.RetryLater && !undoSent(s) ||
		s.State == flow.Refused && t.i.State == flow.Running && !undoSent(s)
	switch {
	case s.State == flow.Done || s.State == flow.Skipped:
		t.ignore(step.name, fmt.Sprintf("%s, when the step was %s", t.successText(), s.State))
		return nil
	case t.isLeftOut(s):
		return t.onLeftOutSuccess(step, s, answer)
	case !pending:
		return t.onLateSuccess(step, s, answer)
	}
	if err := t.fold(answer); err != nil {
		return err
	}
	return t.succeed(step, s, t.successText())
}

// successText describes the input that reported a success, for the history.
func (t *transition) successText() string {
	if t.in.Event != nil {
		return t.in.Event.Type
	}
	if r := t.in.Reply; r != nil && r.State != flow.ReplyDone { // a late reply
		return r.Reason
	}
	return flow.ExecutedText
}

// undoSent reports whether an undo was sent for the step's latest intent.
func undoSent(s *flow.Step) bool { return s.UndoIntent > 0 && s.Undoes >= max(1, s.Intent) }

func (t *transition) onReply() error {
	if t.in.Origin.Direction == flow.Do {
		t.in.Reply = t.in.Reply.ForStep()
	}
	r, o := t.in.Reply, t.in.Origin
	text := replyText(r)
	if r.Late() && r.State == flow.ReplyFailed && o.Direction != flow.Do {
		t.fx.Ignored++
		return nil
	}
	if o.Direction == flow.End {
		return t.onFinalReply(text)
	}
	step := t.seq.plan(o.Step)
	s := t.i.Step(o.Step)
	if step == nil || s == nil {
		t.ignore(o.Step, "reply for a step that this version lacks: "+text)
		return nil
	}
	if o.Direction == flow.Undo {
		return t.onUndoReply(step, s, text)
	}
	if t.repliesForStep(step, s) {
		if err := t.fireOvertaken(step, s, r.At); err != nil {
			return err
		}
		s = t.i.Step(o.Step)
	}
	if r.Late() {
		return t.onLateReply(step, s)
	}
	if r.State == flow.ReplyDone {
		return t.onExecuted(step, s)
	}
	refusedByHand := s.State == flow.Refused && step.answers[s.Text].fold == nil // otherwise the text is an event's type
	if r.Effect.NeedsUndo() && o.Intent == s.Intent && refusedByHand && step.undo.isSet() && !undoSent(s) {
		return t.onLateEffect(step, s)
	}
	if o.Intent != s.Intent || s.State != flow.Waiting {
		t.fx.Ignored++
		return nil
	}
	if r.State == flow.ReplyFailed || s.Answered { // a refusal cannot take back a success event
		return t.onUnknownOutcome(step, s, text)
	}
	if r.State == flow.ReplyRefused {
		return t.onRefusedReply(step, s, text)
	}
	s.KeyIntent = 0
	return t.refuse(step, s, text)
}

// onExecuted handles a successful reply to a step's command. For a step without Succeeded events, this is its success,
// however late it arrives.
func (t *transition) onExecuted(step *stepPlan, s *flow.Step) error {
	latest := t.in.Origin.Intent == s.Intent
	duplicate := latest && (s.Carried || s.State == flow.Done) || t.in.Origin.Intent <= s.Probed
	s.Carried = s.Carried || latest
	s.Void = s.Void || latest && t.in.Reply.Code == flow.CodeNoEvents
	switch {
	case duplicate:
		t.fx.Ignored++
		return nil
	case step.foldsResult():
		return t.onResult(step, s)
	case !step.succeedsOnReply:
		if !latest {
			t.fx.Ignored++
		}
		return nil
	}
	unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
	return t.onSuccess(step, s, t.in.Origin.Intent, answerPlan{outcome: succeeded, fold: unchanged})
}

// splitTimer returns the step of a timer, and the suffix that says what it does. Both are empty if it has no step.
func splitTimer(timer string) (step, suffix string) {
	slash := strings.LastIndexByte(timer, '/')
	if slash < 0 {
		return "", ""
	}
	return timer[:slash], timer[slash:]
}

// onTimer handles a timer that has fired. It ignores a timer that does not match the step's current state.
func (t *transition) onTimer() error {
	name, suffix := splitTimer(t.in.Timer)
	if name == "" || t.i.State.Over() {
		t.fx.Ignored++
		return nil
	}
	if suffix == settleTimer && t.i.Extra[t.settleKey()] == name {
		t.note("timer", name, fmt.Sprintf("items are still unanswered %v after a refusal", settleTime))
		return t.compensate("")
	}
	s, step := t.i.Step(name), t.seq.plan(name)
	if flow.IsFinalStep(name) && s != nil && suffix == flow.RetryTimer && s.State == flow.RetryLater {
		return t.sendFinal(s)
	}
	if s == nil || step == nil {
		t.fx.Ignored++
		return nil
	}
	switch {
	case suffix == flow.RetryTimer && s.State == flow.RetryLater && t.i.State == flow.Running:
		return t.sendDo(step, s, step.renewsDeadline())
	case suffix == untilTimer && s.State == flow.Waiting:
		return t.succeed(step, s, "its time has come")
	case suffix == flow.UndoTimer && s.State == flow.UndoLater:
		return t.sendUndo(step, s, false)
	case suffix == undoDeadlineTimer && (s.State == flow.Undoing || s.State == flow.UndoLater):
		t.note("timer", name, "the undo missed its deadline")
		t.markStuck(name, flow.ReplyOverdue, fmt.Sprintf("not confirmed as undone within %v", t.m.undoDeadline))
		return nil
	case suffix == deadlineTimer && t.i.State == flow.Running && !(s.State == flow.Waiting && isStuck(t.i, s)):
		return t.onDeadline(step, s)
	}
	t.fx.Ignored++
	return nil
}

// onDeadline handles a step's expired deadline, which makes its outcome unknown.
func (t *transition) onDeadline(step *stepPlan, s *flow.Step) error {
	text := flow.DeadlinePrefix + step.deadlineLabel()
	if step.optional {
		return t.onOptionalDeadline(step, s, text)
	}
	switch s.State {
	case flow.Waiting, flow.RetryLater:
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		if step.afterPivot {
			t.fx.Ignored++
			return nil // the step will be retried with a new deadline
		}
		t.recordDeadline(step, text)
		t.missDeadline(step, s, text)
		return t.compensate("")
	default:
		t.fx.Ignored++
		return nil
	}
	t.recordDeadline(step, text)
	s.Text = text
	if step.does == flow.KindWait {
		return t.onWaitDeadline(step, s, text)
	}
	if !step.afterPivot {
		t.missDeadline(step, s, text)
		if s.State == flow.RetryLater && undoSent(s) {
			return t.compensate("")
		}
		return t.compensate(step.name)
	}
	if s.State == flow.RetryLater {
		return t.sendDo(step, s, true)
	}
	s.Attempts++
	if !step.undo.isSet() {
		t.retryOverdue(step, s)
		return nil
	}
	if s.Again = t.hasAttempts(step.retry, s.Attempts); !s.Again {
		t.reportEnd(s, flow.StepTimedOut, text)
		t.i.Extra[reasonExtra+step.name] = flow.ReplyOverdue
	}
	return t.sendUndo(step, s, true)
}

// recordDeadline adds a missed deadline to the history and to the state.
func (t *transition) recordDeadline(step *stepPlan, text string) {
	t.note("timer", step.name, text)
	if step.onDeadline != nil {
		t.i.Data = step.onDeadline(t.i.Data)
	}
}

func (m *processMachine) HasDeadline(s *flow.Step) bool {
	step := m.declared(s.Name) // nil for the final command
	return step != nil && (s.State == flow.Undoing || step.hasDeadline())
}
