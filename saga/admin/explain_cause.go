package admin

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// compensationCause returns the clause that says why an instance began to compensate, or "" if that is unknown.
//
// The cause of an undone step comes from the history, because a failed undo replaces the step's text. A process records
// a missed deadline or a cancellation only while it is running, so either one is the cause.
func (r *inspection) compensationCause(e Explanation) string {
	if child := r.blamedChild(); child != "" {
		return formatCause("child "+child, "gave up", r.whyGaveUp(child))
	}
	if step := r.emptiedStep(); step != "" {
		return formatCause("all items of "+step, "were left out", "")
	}
	text := ""
	for _, h := range r.history {
		switch {
		case h.Kind == flow.CancelEntry:
			text = formatCause("an event", "cancelled it", h.Text)
		case h.Kind == "action" && h.Text == flow.ActionCancel+": "+flow.EndedByHandText:
			return formatCause("an operator", "ended it without undoing anything", h.Reason)
		case flow.IsMissedDeadline(h.Kind, h.Text) && !r.isDispensable(h.Step):
			return formatCause(h.Step, "missed its deadline", h.Text)
		case h.Kind == "action" && h.Text == flow.ActionCancel+": compensating all steps":
			return formatCause("an operator", "cancelled it", h.Reason)
		}
	}
	items := 0
	for _, s := range e.Other {
		if s.State != string(flow.Refused) || flow.IsFinalStep(s.Name) || r.isDispensable(s.Name) {
			continue
		}
		if s.Item != "" {
			items++
		}
		if s.Item == "" || items <= namedItems {
			verb, why := describeRefusal(s.Text)
			if verb != "expired" {
				verb = "was " + verb
			}
			if stored := r.step(s.Name); stored != nil && stored.UndoIntent > 0 && stored.Undoes >= stored.Intent {
				verb += " and undone"
			}
			text += formatCause(s.Name, verb, why)
		}
	}
	if items > namedItems {
		text += ", as for " + formatCount(items-namedItems, "other item")
	}
	if text != "" || r.row.kind != "process" {
		return text
	}
	for _, h := range slices.Backward(r.history) { // a step was given up with an unknown outcome, and is undone too
		s := r.step(h.Step)
		if flow.IsStepFailure(h.Kind, h.Text) && s != nil && s.Attempts > 0 && !flow.IsFinalStep(s.Name) && !r.isDispensable(s.Name) {
			_, why := describeRefusal(h.Text)
			return formatCause(h.Step, "was given up", why)
		}
	}
	return ""
}

func formatCause(subject, predicate, detail string) string {
	text := fmt.Sprintf(", because %s %s", sanitize(subject, 100), predicate)
	if detail != "" {
		text += " (" + sanitize(detail, 300) + ")"
	}
	return text
}
