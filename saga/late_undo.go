package saga

import (
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// An undo that is sent while its step is in progress lacks the step's answer, such as the ID of a payment. The functions
// in this file replace that undo when the answer arrives.

const (
	// unansweredExtra plus a step name is set in Instance.Extra while the step is being undone without a success event.
	// It is stored.
	unansweredExtra = "unanswered:"
	// withdrawalTime is how long the replacement of an undo waits for the reply to the withdrawn one.
	withdrawalTime = 10 * time.Second
)

// withdrawUndo stops the attempts of a step's latest undo, if a dispatcher may still be making them.
func (r *recorder) withdrawUndo(s *flow.Step) {
	if s.State != flow.Undoing && !(s.State == flow.Undone && s.Marked && undoSent(s)) {
		return
	}
	id := flow.CommandID(r.i.Ref, s.Name, flow.Undo, s.UndoIntent)
	r.fx.Closed = append(r.fx.Closed, id)
	r.fx.Withdrawn = append(r.fx.Withdrawn, flow.Command{ID: id, Step: s.Name, Direction: flow.Undo, Intent: s.UndoIntent, Again: true})
}

// renewUndo makes another undo follow the success of a step that is being undone.
//
// Only the step's first answer replaces the undo in progress. A second event may stand for a second effect, and the undo
// of the first must then still run.
func (t *transition) renewUndo(step *stepPlan, s *flow.Step) error {
	first := t.fx.Result != nil || t.i.Extra[unansweredExtra+s.Name] != ""
	replaces := first && (t.fx.Result != nil || t.in.Event != nil)
	if t.in.Event != nil {
		delete(t.i.Extra, unansweredExtra+s.Name)
	}
	switch {
	case s.State == flow.UndoFailed && first:
		t.clearStuck(s.Name)
		return t.sendUndo(step, s, true)
	case s.State == flow.Undoing && replaces:
		t.withdrawUndo(s)
		t.replaceUndoAfter(withdrawalTime, s)
	case s.State == flow.Undoing:
		t.i.Extra[lateExtra+s.Name] = "1" // one undo at a time
	case s.State == flow.UndoLater && replaces && !s.ReplacesUndo():
		t.replaceUndoAfter(0, s)
	}
	return nil
}

// replaceUndoAfter schedules an undo that has all its attempts. A reply to the previous undo ends the wait early.
//
// The step leaves the state Undoing, in which an earlier release would take the refusal of a withdrawn undo for a failed
// compensation.
func (t *transition) replaceUndoAfter(wait time.Duration, s *flow.Step) {
	s.State = flow.UndoLater
	t.restartUndo(s)
	t.clearStuck(s.Name)
	t.setTimer(flow.Timer{Name: s.Name + flow.UndoTimer, After: wait, Description: "undoes " + s.Name + " with its late answer"})
}

// undoLateCall undoes a flow's call again that has returned after its undo was sent. If the reply has a result, the new
// undo gets it, and replaces the one in progress.
func (fx *Effects) undoLateCall(s *flow.Step, call *flowCall, r *flow.Reply) {
	var state any
	if len(call.returned) > 0 && r.ContentType != "" {
		err := catchPanic(func() (err error) {
			state, err = fx.previewResult(call, r)
			return err
		})
		if err != nil {
			fx.ignore(s.Name, "the undo does not get the late result: "+err.Error())
		} else {
			fx.withdrawUndo(s)
		}
	}
	fx.startUndo(s, call, state)
}

// previewResult returns the state that the reaction to a call's result would leave. The instance is unchanged, and the
// reaction's effects are discarded.
func (fx *Effects) previewResult(call *flowCall, r *flow.Reply) (any, error) {
	result, err := call.do.resultOf(r)
	if err != nil {
		return nil, err
	}
	trial, err := fx.onCopy()
	if err != nil {
		return nil, err
	}
	if err := trial.run(call.returned, reactionInput{payload: result}); err != nil {
		return nil, err
	}
	return fx.m.copyState(trial.i.Data) // this fails if the undo could not store the state
}
