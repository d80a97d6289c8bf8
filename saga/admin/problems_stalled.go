package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// stalledCommands reports the commands and results that have made no progress for stallThreshold.
func (r *inspection) stalledCommands() []Problem {
	var all []Problem
	for _, c := range r.commands {
		switch {
		case c.inTransit() && c.inTable():
			if p, stalled := r.stalledInTable(c); stalled {
				all = append(all, p)
			}
		case c.inTransit():
			consumer := cmp.Or(c.head.consumer, dispatcherName)
			if p, blocked := r.stalledConsumer(consumer, c.sent()); blocked {
				p.Step = c.Step
				p.Text = fmt.Sprintf("%s, sent at %s, %s; the %s %s", sanitize(c.Type, 100), formatTime(c.sent()), c.whereText(r.now), consumerRole(consumer), p.Text)
				if h := c.head; h.position != "" {
					p.Text += fmt.Sprintf("; the oldest command waiting in its partition is %s %s, position %s, since %s",
						sanitize(h.commandType, 100), h.id, h.position, formatSince(h.recordedAt, r.now))
				}
				all = append(all, p)
			}
		case c.resultPending():
			if p, blocked := r.stalledConsumer(store.RepliesConsumer(r.row.saga), c.FinishedAt); blocked {
				p.Step = c.Step
				p.Text = fmt.Sprintf("%s, sent at %s, %s; the saga has not received that result: its manager %s", sanitize(c.Type, 100), formatTime(c.sent()), c.whereText(r.now), p.Text)
				all = append(all, p)
			}
		}
	}
	return all
}

// stalledManager reports a manager that has unread events and no worker. The events may or may not concern the instance.
func (r *inspection) stalledManager() []Problem {
	c := r.consumers[store.EventsConsumer(r.row.saga)]
	since := latest(c.leaseExpiry, c.committedAt)
	if c.state != "running" {
		since = latest(since, c.since)
	}
	behind := c.segments > 0 && c.checkpoint < r.lastDrawn
	if !behind || c.live > 0 && c.state == "running" || r.now.Sub(since) <= stallThreshold {
		return nil
	}
	p := Problem{
		Reason: ReasonOutboxBlocked, Since: since, Text: "its manager " + c.describe() + ", so new events are not processed",
		Remedy: "start a process that runs the manager of " + sanitize(r.row.saga, 100), Commands: []string{r.storeCommand("daybook status")},
	}
	if c.state != "running" {
		p.Remedy = "fix the cause and restart the manager"
	}
	return []Problem{p}
}

func consumerRole(consumer string) string {
	switch consumer {
	case dispatcherName:
		return "dispatcher"
	case relayName:
		return "relay"
	}
	return "manager"
}

// stalledConsumer reports whether a consumer has committed nothing for stallThreshold while work was waiting since the
// given time. The problem's Text is a predicate, to which the caller adds the subject.
func (r *inspection) stalledConsumer(consumer string, since time.Time) (Problem, bool) {
	c := r.consumers[consumer]
	since = latest(since, c.committedAt)
	if r.now.Sub(since) <= stallThreshold {
		return Problem{}, false
	}
	p := Problem{Reason: ReasonOutboxBlocked, Since: since, Text: c.describe(), Commands: []string{r.storeCommand("daybook status")}}
	role := consumerRole(consumer)
	switch {
	case !c.lacksWorker():
		p.Text += ", but has made no progress since " + formatSince(since, r.now)
		p.Remedy = "check the logs and health report of the " + role + ": a handler may hang, or wait for newer code"
	case c.name != "" && c.state != "running":
		p.Remedy = "fix the cause and restart the " + role
	default:
		p.Remedy = "start a process that runs the " + role
	}
	return p, true
}

// timerProblems reports the timers that are overdue, failing or out of attempts.
func (r *inspection) timerProblems() []Problem {
	if len(r.pauseProblem()) > 0 {
		return nil
	}
	manager := r.consumers[store.EventsConsumer(r.row.saga)]
	var all []Problem
	for _, t := range r.timers {
		switch {
		case t.held():
			all = append(all, r.heldTimer(t)...)
		case t.suspended():
			if r.cause().Timer != t.Name {
				all = append(all, r.exhaustedTimer(t))
			}
		case r.now.Sub(latest(t.DueAt, t.FreeAt)) > stallThreshold:
			p := Problem{
				Reason: ReasonTimerOverdue, Step: timerStep(t.Name), Since: t.DueAt,
				Text:   fmt.Sprintf("timer %s was due at %s and has not fired; its manager %s", sanitize(t.Name, 100), formatSince(t.DueAt, r.now), manager.describe()),
				Remedy: "start a process that runs the manager of " + sanitize(r.row.saga, 100), Commands: []string{r.storeCommand("daybook status")},
			}
			if t.Error != "" {
				p.Text += "; the last attempt failed: " + sanitize(t.Error, 300)
			}
			if !manager.lacksWorker() || r.missingVersion > 0 { // an older version fires timers too
				p.Remedy = "check the logs and health report of its manager"
			}
			all = append(all, p)
		case t.Error != "":
			all = append(all, Problem{
				Reason: ReasonRetrying, Step: timerStep(t.Name), Since: t.DueAt,
				Text: fmt.Sprintf("timer %s has failed %s: %s; it is tried again at %s", sanitize(t.Name, 100), formatTimes(t.Attempts),
					sanitize(t.Error, 300), formatTime(t.FreeAt)),
				Remedy: "wait, or remove the cause",
			})
		}
	}
	return all
}

// held reports whether the timer waits for the events of a blocked partition key, which its Error names.
func (t TimerInfo) held() bool { return t.visible.Sub(t.DueAt) == timers.HeldOffset }

// heldTimer reports the dead letter that a timer waits for. There is none while the key's events are being applied.
func (r *inspection) heldTimer(t TimerInfo) []Problem {
	n := slices.IndexFunc(r.allDeadLetters, func(l deadLetter) bool {
		return l.Consumer == store.EventsConsumer(r.row.saga) && (l.partitionKey == t.Error || "-"+l.partitionKey == t.Error)
	})
	if n < 0 {
		return nil
	}
	l := r.allDeadLetters[n]
	text := fmt.Sprintf("timer %s waits for an earlier event, which dead letter %s (%s) holds up: %s",
		sanitize(t.Name, 100), l.ID, sanitize(l.Type, 100), sanitize(l.Error, 300))
	return []Problem{r.letterProblem(l.LetterInfo, timerStep(t.Name), text)}
}

// exhaustedTimer reports a timer that has used up its attempts, if the instance is not already marked as stuck because
// of it.
func (r *inspection) exhaustedTimer(t TimerInfo) Problem {
	p := Problem{
		Reason: flow.DeadLetter, Step: timerStep(t.Name), Since: t.DueAt,
		Text: fmt.Sprintf("timer %s has no attempts left: it failed %s", sanitize(t.Name, 100), formatTimes(t.Attempts)),
	}
	r.advise(&p, "remove the cause and retry", offered{"retry", ""})
	if t.Error != "" {
		p.Text += ": " + sanitize(t.Error, 300)
	}
	return p
}

// timerStep returns the step that a timer belongs to, or "".
func timerStep(name string) string {
	if i := strings.LastIndexByte(name, '/'); i > 0 {
		return name[:i]
	}
	return ""
}

// timerOf returns a step's next timer, or nil. If suffixes are given, the timer's name must end in one of them.
func (r *inspection) timerOf(step string, suffixes ...string) *TimerInfo {
	for i := range r.timers {
		if name := r.timers[i].Name; timerStep(name) == step && (len(suffixes) == 0 || slices.Contains(suffixes, strings.TrimPrefix(name, step))) {
			return &r.timers[i]
		}
	}
	return nil
}

// overdueReplies reports steps without a timer that have waited longer than [OverdueAfter].
func (r *inspection) overdueReplies() []Problem {
	var all []Problem
	for _, c := range r.awaitedCommands() {
		if c.inTransit() || c.blockedAtRelay() || c.retrying() || r.now.Sub(c.sent()) <= r.overdue || r.timerOf(c.Step) != nil {
			continue
		}
		p := Problem{
			Reason: ReasonReplyOverdue, Step: c.Step, Since: c.sent(),
			Text: fmt.Sprintf("%s was sent at %s and %s; no answer has arrived", describeCommand(c), formatSince(c.sent(), r.now), c.whereText(r.now)),
		}
		if c.Direction == string(flow.Undo) {
			r.offer(&p, "retry, which resends the command with the same ID; or mark the step as undone", offered{"retry", c.Step}, offered{"mark", c.Step})
		} else {
			r.offer(&p, "retry, which resends the command with the same ID", offered{"retry", c.Step})
			r.offerOutcomes(&p, r.canRefuse(c.Step))
		}
		all = append(all, p)
	}
	return all
}
