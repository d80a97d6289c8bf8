package admin

import (
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

// awaitedCommands returns the latest command of each active step, and the unfinished commands that belong to no step.
func (r *inspection) awaitedCommands() []CommandInfo {
	if r.ended() {
		return nil
	}
	var all []CommandInfo
	for _, c := range r.commands {
		if c.Closed {
			continue
		}
		s := r.step(c.Step)
		switch {
		case s == nil: // a flow's command, or the final command
			if !c.ended() {
				all = append(all, c)
			}
		case s.State == flow.Waiting && c.Direction == string(flow.Do) && c.Intent == s.Intent && r.row.state == string(flow.Running),
			s.State == flow.Waiting && c.Direction == string(flow.End) && c.Intent == s.Intent,
			s.State == flow.Undoing && c.Direction == string(flow.Undo) && c.Intent == s.UndoIntent:
			all = append(all, c)
		}
	}
	return all
}

func describeCommand(c CommandInfo) string {
	text := sanitize(c.Type, 100)
	if c.Target != "" {
		text += " to " + sanitize(c.Target, 100)
	}
	if c.Step != "" {
		of := ""
		if c.Direction == string(flow.Undo) {
			of = "undo of "
		}
		text += " (" + of + sanitize(c.Step, 100) + ")"
	}
	return text
}

func (r *inspection) explain() Explanation {
	i := r.row
	e := Explanation{
		Saga: i.saga, Key: i.key, Run: i.run, Runs: i.runs, Version: i.version, Kind: i.kind, State: i.state,
		Done: []StepInfo{}, Now: []StepInfo{}, Compensated: []StepInfo{}, Commands: r.commands, Timers: r.timers, Held: i.held,
		Timeline: r.history, Actions: r.actions, Tenant: i.tenant, CorrelationID: i.correlation, StartedBy: i.startedBy,
		StartedAt: i.startedAt, ChangedAt: i.changedAt, EndedAt: i.endedAt, At: r.now,
	}
	if len(r.history) > 0 {
		e.Earlier = max(r.history[0].Entry-1, 0)
	}
	for _, l := range r.deadLetters {
		e.Letters = append(e.Letters, l.LetterInfo)
	}
	r.addSteps(&e)
	if !r.ended() {
		e.Awaits, e.AwaitsSince = r.describeWait(e.Now)
	}
	e.Problems = r.problems()
	if n := mainProblem(e.Problems); n >= 0 {
		p := e.Problems[n]
		e.Reason, e.Text, e.Since, e.Stuck = p.Reason, p.Text, p.Since, isBlocking(p)
		e.Problems = append([]Problem{p}, slices.Delete(e.Problems, n, n+1)...)
	}
	r.offerActions(&e)
	e.Sentence = r.sentence(e)
	return e
}

// offerActions sets Retryable from the remedies of the problems, and sets Cancelable.
func (r *inspection) offerActions(e *Explanation) {
	for _, p := range e.Problems {
		for _, step := range []string{p.Step, ""} {
			if slices.Contains(p.Commands, r.cliCommand("retry", step)) && !slices.Contains(e.Retryable, step) {
				e.Retryable = append(e.Retryable, step)
			}
		}
	}
	pending := slices.ContainsFunc(r.actions, func(a ActionInfo) bool { return a.State == "open" })
	e.Cancelable = r.beforePivot() && !pending && r.row.pausedAt.IsZero() && r.row.stuck != flow.HandlerMissing && !r.cause().State
}

// beforePivot reports whether the definition can still compensate the instance.
func (r *inspection) beforePivot() bool {
	return r.row.state == string(flow.Running) && r.progress.Extra[flow.NoCancelExtra] == ""
}

// addSteps sorts the instance's steps into the lists of e by their state.
func (r *inspection) addSteps(e *Explanation) {
	e.Order = slices.Clone(r.progress.Plan)
	started := map[string]bool{}
	for _, s := range r.progress.Steps {
		started[s.Name] = true
		if r.progress.Plan == nil || flow.IsFinalStep(s.Name) {
			e.Order = append(e.Order, s.Name)
		}
		info := StepInfo{
			Name: s.Name, State: string(s.State), Intent: s.Intent, Attempts: s.Attempts, Undos: s.UndoAttempts, Carried: s.Carried, Marked: s.Marked,
			Text: s.Text, BeganAt: s.BeganAt, SentAt: s.SentAt, EndedAt: s.EndedAt,
		}
		switch s.State {
		case flow.Done:
			if flow.IsFinalStep(s.Name) { // reported as the instance's state
				continue
			}
			e.Done = append(e.Done, info)
		case flow.Waiting, flow.RetryLater, flow.Undoing, flow.UndoLater:
			e.Now = append(e.Now, info)
		case flow.Undone:
			e.Compensated = append(e.Compensated, info)
		default:
			e.Other = append(e.Other, info)
		}
	}
	switch {
	case r.ended() || r.row.state != string(flow.Running):
		e.ToCome = []string{}
	case r.progress.Plan != nil:
		e.ToCome = []string{}
		for _, name := range r.progress.Plan {
			if !started[name] {
				e.ToCome = append(e.ToCome, name)
			}
		}
	}
}

// describeWait describes the instance's current wait, and returns the time at which it began.
func (r *inspection) describeWait(active []StepInfo) (string, time.Time) {
	var since time.Time
	var names []string
	for _, s := range active {
		names = append(names, s.Name)
		since = latest(since, s.BeganAt, s.SentAt)
	}
	for _, c := range r.awaitedCommands() {
		since = latest(since, c.sent())
	}
	if r.row.stuckStep != "" && !r.row.stuckSince.IsZero() { // a later change, such as a pause, does not restart the wait
		since = r.row.stuckSince
	}
	if since.IsZero() {
		since = r.row.changedAt
	}
	text := r.row.awaits
	switch {
	case text != "":
	case len(names) > 0:
		text = "the result of " + strings.Join(names, ", ")
	case len(r.timers) > 0:
		text = "timer " + r.timers[0].Name
	default:
		text = "its next event"
	}
	return text, since.UTC()
}
