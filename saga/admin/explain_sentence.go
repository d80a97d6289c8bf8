package admin

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// sentenceCommands bounds the commands named in one sentence.
const sentenceCommands = 3

func (r *inspection) sentence(e Explanation) string {
	i := r.row
	text := fmt.Sprintf("%s %q", sanitize(i.saga, 100), safetext.Shorten(i.key, 100))
	if i.runs > 1 {
		text += fmt.Sprintf(" run %d of %d", i.run, i.runs)
	}
	switch {
	case i.kind == flow.HeldKind && r.ended():
		return text + " stood for a held event, which an operator ran or dropped at " + formatTime(i.endedAt) + "."
	case i.kind == flow.HeldKind:
		return fmt.Sprintf("%s has been stuck since %s, %s: %s.", text, formatSince(e.Since, r.now), e.Reason, e.Text)
	case r.ended():
		return text + r.describeEnd(e) + r.describeLeftOut() + describeCancellation(e) + "."
	}
	switch {
	case e.Stuck && e.Reason == ReasonPaused:
		text += fmt.Sprintf(" has been paused since %s: %s", formatSince(e.Since, r.now), e.Text)
	case e.Stuck:
		at := ""
		if p := e.Problems[0]; p.Step != "" {
			at = " at " + sanitize(p.Step, 100) + r.describePlace(p.Step)
		}
		text += fmt.Sprintf(" is stuck%s since %s, %s: %s", at, formatSince(e.Since, r.now), e.Reason, e.Text)
	case e.Reason == ReasonRetrying:
		text += ": " + e.Text
	}
	switch {
	case e.Reason == "" || e.Reason == ReasonPaused:
		prefix := " has been waiting for "
		switch {
		case e.Cause.Text != "":
			prefix = " is being compensated" + e.Cause.clause() + ", and" + prefix
		case i.state == string(flow.Compensating):
			prefix = " is being compensated and" + prefix
		}
		if e.Reason == ReasonPaused {
			prefix = "; it" + prefix
		}
		text += prefix + sanitize(e.Awaits, 300) + " since " + formatSince(e.AwaitsSince, r.now)
	case i.state == string(flow.Compensating):
		text += "; it is being compensated" + e.Cause.clause()
	}
	text += r.sentCommands(e)
	return text + r.describeLeftOut() + describeCancellation(e) + r.nextTimer(e) + "."
}

// describeCancellation returns the clause about a cancellation that has not led to compensation, if there is one.
func describeCancellation(e Explanation) string {
	switch e.Cancellation {
	case CancellationPending:
		return "; a cancellation is pending until the outcome of the pivot is known"
	case CancellationTooLate:
		return "; a cancellation came too late"
	}
	return ""
}

// sentCommands describes the awaited commands that the text of the main problem does not already mention.
func (r *inspection) sentCommands(e Explanation) string {
	text, count := "", 0
	all := r.awaitedCommands()
	if e.Stuck && r.row.stuckStep != "" && !slices.ContainsFunc(all, func(c CommandInfo) bool { return c.Step == r.row.stuckStep }) {
		for _, c := range slices.Backward(r.commands) { // add the stuck step's latest command, which has finished
			if c.Step == r.row.stuckStep {
				all = slices.Insert(all, 0, c)
				break
			}
		}
	}
	for _, c := range all {
		if len(e.Problems) > 0 && e.Problems[0].concerns(c.Step) && (e.Reason == ReasonOutboxBlocked || e.Reason == ReasonReplyOverdue || c.Where == flow.WhereSetAside) {
			continue
		}
		if e.Reason == ReasonRetrying && c.retrying() && (slices.Contains(e.Problems[0].Items, c.Step) || e.Text == r.describeRetry(c)) {
			continue
		}
		if count++; count > sentenceCommands {
			continue
		}
		if strings.Contains(e.Text, sanitize(c.Reason, 500)) && e.Stuck { // the sentence already has the error
			if c.Reason = ""; strings.Contains(e.Text, c.Code) {
				c.Code = ""
			}
		}
		sent := "sent"
		if c.ResentAt.After(c.SentAt) {
			sent = "sent again"
		}
		text += fmt.Sprintf("; %s was %s at %s and %s", describeCommand(c), sent, formatTime(c.sent()), c.whereText(r.now))
	}
	if count > sentenceCommands {
		text += "; and " + formatCount(count-sentenceCommands, "other command")
	}
	return text
}

// nextTimer returns the clause that describes the next timer to fire, if there is one.
func (r *inspection) nextTimer(e Explanation) string {
	n := slices.IndexFunc(r.timers, func(t TimerInfo) bool { return !t.suspended() })
	switch {
	case n < 0 && len(r.timers) > 0 && e.Reason == ReasonPaused:
		return "; " + formatCountIs(len(r.timers), "timer") + " suspended"
	case n < 0:
		return ""
	}
	t := r.timers[n]
	if e.Reason == ReasonTimerOverdue {
		if t.Does == "" {
			return ""
		}
		return "; it " + sanitize(t.Does, 300)
	}
	text := fmt.Sprintf("; next, at %s, ", formatTime(t.DueAt))
	if d := t.DueAt.Sub(r.now); d > 0 && d < math.MaxInt64 { // Sub saturates after 292 years
		text = fmt.Sprintf("; next, at %s (in %s), ", formatTime(t.DueAt), formatDuration(d))
	}
	text += "timer " + sanitize(t.Name, 100)
	if t.Does != "" {
		text += " " + sanitize(t.Does, 300)
	}
	return text
}

// describeEnd returns the clause that says how and when an instance ended.
func (r *inspection) describeEnd(e Explanation) string {
	took := formatDuration(r.row.endedAt.Sub(r.row.startedAt))
	if r.row.state != string(flow.Compensated) {
		return fmt.Sprintf(" was %s at %s, after %s", r.row.state, formatTime(r.row.endedAt), took)
	}
	text := fmt.Sprintf(" was compensated at %s, after %s", formatTime(r.row.endedAt), took)
	text += e.Cause.clause()
	steps := slices.DeleteFunc(slices.Clone(e.Compensated), func(s StepInfo) bool { return s.NothingToUndo })
	if undone := listSteps(steps); undone != "" {
		text += "; undone: " + undone
	}
	return text
}
