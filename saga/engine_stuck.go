package saga

import (
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

// stick says why a step does not go on by itself.
func (r *recorder) stick(step, reason, text string) {
	r.i.Extra[flow.StuckExtra+step] = reason + "\n" + text
	r.note("stuck", step, reason+": "+text)
}

// failingLimit is how long a command without an attempt limit may fail before operators are told.
const failingLimit = 10 * time.Minute

// stickIfFailing marks such a command's step as stuck. Its retries continue.
func (r *recorder) stickIfFailing(s *flow.Step) {
	_, marked := r.i.Extra[flow.StuckExtra+s.Name]
	if !marked && (Retry{}).policy().Spent(s.Attempts) && r.now.Sub(s.BeganAt) >= failingLimit {
		r.stick(s.Name, flow.DeadLetter, "it keeps failing and is still being retried: "+s.Text)
	}
}

func (r *recorder) unstick(step string) { delete(r.i.Extra, flow.StuckExtra+step) }

func (r *recorder) settle() { r.i.UpdateStuck(r.in, r.fx) }

// Awaits says what the instance waits for.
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
			waits = append(waits, "its last command, "+s.Sent+", to be carried out")
		case end && s.State == flow.RetryLater:
			waits = append(waits, "the next attempt at its last command, "+s.Sent)
		case end && s.State == flow.Refused:
			waits = append(waits, "somebody to decide about its last command, "+s.Sent)
		case step != nil:
			if text := awaitsStep(i, s); text != "" {
				waits = append(waits, text)
			}
		}
	}
	return strings.Join(waits, "; ")
}

func awaitsStep(i *flow.Instance, s *flow.Step) string {
	_, stuck := i.Extra[flow.StuckExtra+s.Name]
	switch {
	case s.State == flow.Undoing:
		return s.Name + " to be undone (" + s.Sent + ")"
	case s.State == flow.UndoLater:
		return "the next attempt to undo " + s.Name
	case stuck:
		return "somebody to decide about " + s.Name
	case s.State == flow.RetryLater:
		return "the next attempt of " + s.Name
	case s.State == flow.Waiting && i.State == flow.Running:
		return "an answer to " + s.Name + " (" + s.Sent + ")"
	}
	return ""
}
