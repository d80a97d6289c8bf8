package saga_test

import (
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// deliver delivers a random message in flight. Some messages are delivered twice.
func (w *model) deliver() error {
	n := w.rand.IntN(len(w.queue))
	m := w.queue[n]
	if !w.chance(8) {
		w.queue = append(w.queue[:n:n], w.queue[n+1:]...)
	}
	switch {
	case m.command != nil:
		w.receive(*m.command)
		return nil
	case m.external:
		// The external effect happens once, whatever its command's result, and an event then reports it.
		w.log("outside: %s %d takes effect", m.origin.Step, m.origin.Intent)
		if _, before := w.effective[m.origin.ID]; !before {
			w.effective[m.origin.ID] = true
		}
		w.queue = append(w.queue, message{event: modelDone{}, origin: m.origin})
		return nil
	case m.redrive:
		if !w.closed[m.origin.ID] || w.ignoreClosed {
			w.log("redrive: %s %d takes effect", m.origin.Step, m.origin.Intent)
			w.effective[m.origin.ID] = true
		}
		return nil
	case m.event != nil:
		if s := w.i.Step(m.origin.Step); w.noLate && (s.State != flow.Waiting || w.i.State != flow.Running) {
			return nil
		}
		in := w.event(m.event)
		in.Origin = m.origin
		w.log("event %T of %s %d", m.event, m.origin.Step, m.origin.Intent)
		return w.react(in)
	}
	if s := w.i.Step(m.origin.Step); w.lostReplies && m.origin.Direction == flow.Do && m.reply == flow.ReplyDone && s.State != flow.Waiting {
		return nil
	}
	w.log("reply %s to %s %s %d", m.reply, m.origin.Direction, m.origin.Step, m.origin.Intent)
	if m.reply == flow.ReplyFailed && m.origin.Direction == flow.Do && w.chance(20) {
		defer func() { w.queue = append(w.queue, message{redrive: true, origin: m.origin}) }()
	}
	reply := &flow.Reply{Command: m.origin.ID, State: m.reply}
	if _, acted := w.effective[m.origin.ID]; acted && m.reply == flow.ReplyRefused {
		reply.Effect = refusals.Evident
	}
	return w.react(flow.Input{Reply: reply, Origin: m.origin})
}

// receive acts as the dispatcher and the handler of a command. A duplicate gets the first result.
func (w *model) receive(c flow.Command) {
	o := flow.Origin{ID: c.ID, Step: c.Step, Direction: c.Direction, Intent: c.Intent}
	if w.newIDs && c.Direction == flow.Do {
		// With a new ID, the handler does not recognize the duplicate.
		if _, before := w.outcome[c.ID]; before {
			fresh := uuid.NewSHA1(c.ID, []byte("again"))
			w.sent[fresh], w.effective[fresh] = c, true
			return
		}
	}
	state, before := w.outcome[c.ID]
	if !before {
		switch c.Direction {
		case flow.Do:
			state = w.do(c, o)
		case flow.Undo:
			state = w.undo(c)
		default:
			state = w.pick(flow.ReplyDone, 70, flow.ReplyFailed, 20, flow.ReplyExpired, 8, flow.ReplyRefused, 2)
		}
		w.outcome[c.ID] = state
	}
	w.log("%s %s %d is executed: %s", c.Direction, c.Step, c.Intent, state)
	w.queue = append(w.queue, message{reply: state, origin: o})
}

// pick returns a random state. The arguments are pairs of a state and its probability in percent.
func (w *model) pick(choices ...any) flow.ReplyState {
	n := w.rand.IntN(100)
	for k := 0; k < len(choices); k += 2 {
		if n -= choices[k+1].(int); n < 0 {
			return choices[k].(flow.ReplyState)
		}
	}
	return choices[0].(flow.ReplyState)
}

func (w *model) do(c flow.Command, o flow.Origin) flow.ReplyState {
	if !w.noTombstones && (w.closed[c.ID] || w.tombstones[c.ID]) {
		return flow.ReplyExpired
	}
	step := w.steps[c.Step]
	hasAnswers := len(step.Succeeded) > 0
	refusals := 12
	if w.afterPivot[c.Step] && !step.Optional {
		refusals = 2
	}
	state := w.pick(flow.ReplyDone, 86-refusals, flow.ReplyRefused, refusals, flow.ReplyFailed, 14)
	switch {
	case state == flow.ReplyFailed && hasAnswers && w.undoable(step) && w.chance(50):
		w.queue = append(w.queue, message{external: true, origin: o})
	case state == flow.ReplyDone && hasAnswers && w.chance(20):
		w.queue = append(w.queue, message{event: modelBusy{}, origin: o})
	case state == flow.ReplyRefused && w.undoable(step) && w.chance(50): // the handler refuses after its effect
		w.effective[c.ID] = true
	case state == flow.ReplyRefused && hasAnswers && len(step.Refused) > 0:
		state = flow.ReplyDone
		w.queue = append(w.queue, message{event: modelRefused{}, origin: o})
	case state == flow.ReplyDone:
		w.effective[c.ID] = true
		if hasAnswers {
			w.queue = append(w.queue, message{event: modelDone{}, origin: o})
		}
	}
	return state
}

func (w *model) undo(c flow.Command) flow.ReplyState {
	if w.closed[c.ID] && w.chance(70) { // otherwise it had begun when it was withdrawn
		return flow.ReplyRefused
	}
	state := flow.ReplyDone
	// The saga does not retry the undo of a replaced attempt, so it always succeeds here.
	if c.Intent == w.i.Step(c.Step).UndoIntent {
		state = w.pick(flow.ReplyDone, 77, flow.ReplyFailed, 16, flow.ReplyExpired, 4, flow.ReplyRefused, 3)
	}
	if state != flow.ReplyDone {
		return state
	}
	w.tombstones[c.Undoes] = true
	if w.effective[c.Undoes] {
		w.effective[c.Undoes] = false
	}
	return state
}
