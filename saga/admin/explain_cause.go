package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Cause says why an instance began to compensate. Its texts are safe for a terminal.
type Cause struct {
	// Text is a clause such as "pay was refused" or "an event cancelled it (order.withdrawn)".
	Text string `json:"text"`
	// Error is the step's refusal or its last error. It can quote a payload.
	Error string `json:"error,omitempty"`
}

// String returns the text with the error, or "" for the zero value.
func (c Cause) String() string { return withDetail(c.Text, c.Error) }

// clause returns the cause as a part of a sentence.
func (c Cause) clause() string {
	if c.Text == "" {
		return ""
	}
	return ", because " + c.String()
}

func withDetail(text, detail string) string {
	if detail == "" {
		return text
	}
	return text + " (" + sanitize(detail, 300) + ")"
}

func stepCause(step, predicate, detail string) Cause {
	return Cause{Text: withDetail(sanitize(step, 100)+" "+predicate, detail)}
}

// compensationCause returns the value of [Explanation.Cause]. The stored outcome decides which step or request is the
// cause, because others can go wrong during the compensation. The details come from the history, whose oldest entries are
// not read.
func (r *inspection) compensationCause() Cause {
	if state := flow.State(r.row.state); state != flow.Compensating && state != flow.Compensated {
		return Cause{}
	}
	if h, ok := r.lastAction(flow.ActionCancel + ": " + flow.EndedByHandText); ok {
		return stepCause("an operator", "ended it without undoing anything", h.Reason)
	}
	if child := r.blamedChild(); child != "" {
		return stepCause("child "+child, "gave up", r.whyGaveUp(child))
	}
	if step := r.emptiedStep(); step != "" {
		return stepCause("all items of "+step, "were left out", "")
	}
	switch outcome, step := flow.SplitOutcome(r.progress.Extra[flow.OutcomeExtra]); {
	case outcome == flow.OutcomeCancelled:
		return cmp.Or(r.cancelCause(), Cause{Text: "it was cancelled"})
	case outcome == flow.OutcomeRefusal && step == "":
		return Cause{Text: "its flow decided so after an event, a timer or a success"}
	case outcome == flow.OutcomeRefusal:
		return cmp.Or(r.noEffectCause(), r.refusalCause(), r.deadlineCause(), r.earlierRefusalCause(), stepCause(step, "was refused or missed its deadline", ""))
	case outcome == flow.OutcomeFault:
		return cmp.Or(r.noEffectCause(), r.deadlineCause(), r.failureCause(), r.refusalCause(), stepCause(step, "failed or gave no answer in time", ""))
	}
	return cmp.Or(r.cancelCause(), r.noEffectCause(), r.deadlineCause(), r.refusalCause(), r.failureCause())
}

// mayBeBlamed reports whether the stored outcome names a step, or names none and the step can have been the cause.
func (r *inspection) mayBeBlamed(name string) bool {
	_, blamed := flow.SplitOutcome(r.progress.Extra[flow.OutcomeExtra])
	declared, _ := flow.SplitItem(flow.CommandName(name))
	return (blamed == "" || blamed == declared) && !flow.IsFinalStep(name) && !r.isDispensable(name)
}

// lastEntry returns the latest entry of the history that matches.
func (r *inspection) lastEntry(matches func(Entry) bool) (Entry, bool) {
	for _, h := range slices.Backward(r.history) {
		if matches(h) {
			return h, true
		}
	}
	return Entry{}, false
}

// lastAction returns the entry of the latest action whose text has the prefix.
func (r *inspection) lastAction(prefix string) (Entry, bool) {
	return r.lastEntry(func(h Entry) bool { return h.Kind == "action" && strings.HasPrefix(h.Text, prefix) })
}

func (r *inspection) cancelCause() Cause {
	if h, ok := r.lastAction(flow.ActionCancel + ": "); ok {
		return stepCause("an operator", "cancelled it", h.Reason)
	}
	if h, ok := r.lastEntry(func(h Entry) bool { return h.Kind == flow.CancelEntry }); ok {
		return stepCause("an event", "cancelled it", h.Text)
	}
	return Cause{}
}

func (r *inspection) noEffectCause() Cause {
	h, ok := r.lastEntry(func(h Entry) bool {
		return h.Kind == "action" && h.Text == flow.ActionAnswer+": marked as refused" && r.mayBeBlamed(h.Step)
	})
	if !ok {
		return Cause{}
	}
	return stepCause("an operator recorded that "+h.Step, "had no effect", h.Reason)
}

func (r *inspection) deadlineCause() Cause {
	h, ok := r.lastEntry(func(h Entry) bool { return flow.IsMissedDeadline(h.Kind, h.Text) && r.mayBeBlamed(h.Step) })
	if !ok {
		return Cause{}
	}
	return stepCause(h.Step, "missed its deadline", h.Text)
}

// earlierRefusalCause serves if a late success has since changed the state of the refused step.
func (r *inspection) earlierRefusalCause() Cause {
	b := flow.BlameOf(flow.State(r.row.state), r.progress.Extra)
	h, ok := r.lastEntry(func(h Entry) bool { return h.Kind == string(flow.Refused) && h.Step == b.Step })
	if !ok {
		return Cause{}
	}
	_, why := describeRefusal(h.Text)
	return Cause{Text: sanitize(h.Step, 100) + " was refused", Error: sanitize(why, 300)}
}

// failureCause reads the error from the history, because a failed undo replaces the text of its step.
func (r *inspection) failureCause() Cause {
	h, ok := r.lastEntry(func(h Entry) bool {
		if h.Kind != string(flow.Refused) && !flow.IsStepFailure(h.Kind, h.Text) || flow.IsRefusal(h.Text) {
			return false
		}
		s := r.step(h.Step)
		return s != nil && s.Attempts > 0 && r.mayBeBlamed(h.Step)
	})
	if !ok || r.row.kind != "process" {
		return Cause{}
	}
	_, why := describeRefusal(h.Text)
	return Cause{Text: sanitize(h.Step, 100) + " was given up", Error: sanitize(why, 300)}
}

// refusalCause names the first step that was refused, and counts the others, such as its fellow items.
func (r *inspection) refusalCause() Cause {
	refused := slices.DeleteFunc(slices.Clone(r.progress.Steps), func(s flow.Step) bool { return s.State != flow.Refused || !r.mayBeBlamed(s.Name) })
	if len(refused) == 0 {
		return Cause{}
	}
	first := slices.MinFunc(refused, func(a, b flow.Step) int { return a.EndedAt.Compare(b.EndedAt) })
	verb, why := describeRefusal(first.Text)
	if verb != "expired" {
		verb = "was " + verb
	}
	if first.UndoIntent > 0 && first.Undoes >= first.Intent {
		verb += " and undone"
	}
	if r.isItem(first.Name) && len(refused) > 1 {
		verb += " as the first of " + formatCount(len(refused), "item")
	}
	return Cause{Text: sanitize(first.Name, 100) + " " + verb, Error: sanitize(why, 300)}
}
