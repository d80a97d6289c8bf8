package saga

import (
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

// markStuck records that a step needs an operator, and why.
func (r *recorder) markStuck(step, reason, text string) {
	r.i.Extra[flow.StuckExtra+step] = reason + "\n" + text
	r.note("stuck", step, reason+": "+text)
}

// failingLimit is how long a command without an attempt limit may keep failing before it is reported as stuck.
const failingLimit = 10 * time.Minute

// markStuckIfFailing marks a step as stuck once its command has failed for failingLimit. Its retries continue.
func (r *recorder) markStuckIfFailing(s *flow.Step) {
	_, marked := r.i.Extra[flow.StuckExtra+s.Name]
	if !marked && (Retry{}).policy().Spent(s.Attempts) && r.now.Sub(s.BeganAt) >= failingLimit {
		r.markStuck(s.Name, flow.DeadLetter, "it keeps failing and is still being retried: "+s.Text)
	}
}

func (r *recorder) clearStuck(step string) { delete(r.i.Extra, flow.StuckExtra+step) }

func (r *recorder) updateStuck() { r.i.UpdateStuck(r.in, r.fx) }

func (m *processMachine) Awaits(i *flow.Instance) string {
	if i.State.Over() {
		return ""
	}
	var waits []string
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.byName[s.Name]
		end := step == nil && (s.Name == string(flow.Completed) || s.Name == string(flow.Compensated))
		switch {
		case end && s.State == flow.Waiting:
			waits = append(waits, "its final command, "+s.Sent+", to be executed")
		case end && s.State == flow.RetryLater:
			waits = append(waits, "the next attempt at its final command, "+s.Sent)
		case end && s.State == flow.Refused:
			waits = append(waits, "an operator to decide about its final command, "+s.Sent)
		case step != nil:
			if text := describeWait(i, s); text != "" {
				waits = append(waits, text)
			}
		}
	}
	return strings.Join(waits, "; ")
}

// describeWait describes what a step is waiting for, or returns "" if it is not waiting.
func describeWait(i *flow.Instance, s *flow.Step) string {
	_, stuck := i.Extra[flow.StuckExtra+s.Name]
	switch {
	case s.State == flow.Undoing:
		return s.Name + " to be undone (" + s.Sent + ")"
	case s.State == flow.UndoLater:
		return "the next attempt to undo " + s.Name
	case stuck:
		return "an operator to decide about " + s.Name
	case s.State == flow.RetryLater:
		return "the next attempt of " + s.Name
	case s.State == flow.Waiting && i.State == flow.Running:
		return "an answer to " + s.Name + " (" + s.Sent + ")"
	}
	return ""
}
