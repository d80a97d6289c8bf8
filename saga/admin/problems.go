package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// problems returns the instance's problems, most specific first.
func (r *inspection) problems() []Problem {
	found := slices.Concat(r.pauseProblem(), r.storedProblems(), r.deadLetterProblems())
	if !r.ended() && !r.row.tenantPaused { // a paused tenant's commands and timers are meant to wait
		found = slices.Concat(found, r.stalledCommands(), r.timerProblems(), r.unreadEvents(), r.overdueReplies(), r.commandRetries(), r.retries())
	}
	var all []Problem
	for _, p := range found { // each step reports only its first problem
		if p.Step == "" || !slices.ContainsFunc(all, func(q Problem) bool { return q.Step == p.Step }) {
			all = append(all, p)
		}
	}
	all = r.mergeItems(all)
	for n := range all {
		r.restrictRemedy(&all[n])
	}
	return all
}

// isBlocking reports whether a problem makes the instance stuck.
func isBlocking(p Problem) bool { return p.Reason != ReasonRetrying }

// mainProblem returns the index of the first blocking problem. If none blocks, it returns 0, or -1 if there are no
// problems.
func mainProblem(all []Problem) int {
	if n := slices.IndexFunc(all, isBlocking); n >= 0 {
		return n
	}
	return min(len(all), 1) - 1
}

// cliCommand returns the command line that applies an action to the instance.
func (r *inspection) cliCommand(verb, step string) string {
	if step == "" {
		return r.storeCommand(flow.ActionCommand+verb+" %s %s --reason WHY", r.row.saga, r.row.key)
	}
	return r.storeCommand(flow.ActionCommand+verb+" %s %s --step %s --reason WHY", r.row.saga, r.row.key, step)
}

// offered is an operator's action that a remedy names. step is empty if it acts on the whole instance.
type offered struct{ verb, step string }

// offer sets a problem's remedy and its actions. If the state needs the result of an answered step's call, the command
// line has the placeholder RESULT_JSON for it.
func (r *inspection) offer(p *Problem, remedy string, actions ...offered) {
	p.Remedy = remedy
	for _, a := range actions {
		command := r.cliCommand(a.verb, a.step)
		if s := r.step(a.step); a.verb == "answer" && s != nil && s.LacksResult {
			const withResult = "answer %s %s --step %s --reason WHY --event " + flow.ResultAnswer + " --payload RESULT_JSON"
			command = r.storeCommand(flow.ActionCommand+withResult, r.row.saga, r.row.key, a.step)
		}
		p.Commands = append(p.Commands, command)
	}
}

// offerOutcomes adds to a remedy the answers that record the outcome of a step that has begun.
func (r *inspection) offerOutcomes(p *Problem, refusable bool) {
	r.offer(p, p.Remedy+"; or check what happened and answer, which records that the step succeeded, so the saga goes on", offered{"answer", p.Step})
	switch {
	case !refusable:
	case r.row.kind == "flow":
		r.offerRefusal(p, "the flow reacts to a refusal, or is stuck if it has no such reaction")
	case flow.IsOptional(r.progress.Extra, p.Step):
		r.offerRefusal(p, "the saga leaves it out")
	default:
		r.offerRefusal(p, r.afterGivingUp(p.Step))
	}
}

// offerRefusal adds to a remedy the answer that the step had no effect. then says what follows.
func (r *inspection) offerRefusal(p *Problem, then string) {
	p.Remedy += "; with --refused it records that the step had no effect, so " + then
	p.Commands = append(p.Commands, r.storeCommand(flow.ActionCommand+"answer %s %s --step %s --reason WHY --refused", r.row.saga, r.row.key, p.Step))
}

// canRefuse reports whether an operator can record that a step had no effect.
func (r *inspection) canRefuse(step string) bool {
	switch {
	case flow.IsFinalStep(step):
		return false
	case r.row.kind == "process":
		return r.beforePivot() || r.progress.Extra[flow.OpenPivotExtra] == step || flow.IsOptional(r.progress.Extra, step) || r.canRefuseInChild(step)
	}
	return r.row.kind == "flow"
}

// storeCommand formats a command line like [safetext.Command], and adds --schema if the store is not in the default
// schema.
func (r *inspection) storeCommand(format string, args ...any) string {
	if r.schema == pgsql.DefaultSchema {
		return safetext.Command(format, args...)
	}
	return safetext.Command(format+" --schema %s", append(args, r.schema)...)
}

func (r *inspection) ended() bool { return !r.row.endedAt.IsZero() }

func (r *inspection) pauseProblem() []Problem {
	i := r.row
	if i.pausedAt.IsZero() {
		return nil
	}
	p := Problem{Reason: ReasonPaused, Since: i.pausedAt, Text: "it was paused"}
	r.offer(&p, "resume it", offered{"resume", ""})
	if by := sanitize(i.pausedBy, 100); by != "" {
		p.Text += " by " + by
	}
	if why := sanitize(i.pausedWhy, 300); why != "" {
		p.Text += ": " + why
	}
	if i.held > 0 {
		p.Text += fmt.Sprintf("; %s buffered until it resumes", formatCountIs(i.held, "input"))
	}
	return []Problem{p}
}

// advise sets a problem's remedy, and offers cancellation where that is allowed.
func (r *inspection) advise(p *Problem, remedy string, actions ...offered) {
	r.offer(p, remedy, actions...)
	if r.beforePivot() {
		r.offer(p, remedy+"; or cancel the saga", offered{"cancel", ""})
	}
}

// offerEnd adds to the remedy of a problem that may come back, or never pass: a flow that has no reaction to a
// cancellation can be ended.
func (r *inspection) offerEnd(p *Problem) {
	if r.endsWithoutUndo() {
		r.offer(p, p.Remedy+"; or cancel the flow, which ends it and undoes nothing", offered{"cancel", ""})
	}
}

// restrictRemedy removes from a remedy the commands that the instance would refuse now, and says what must happen
// first.
func (r *inspection) restrictRemedy(p *Problem) {
	if len(flow.ActionsIn(p.Commands)) == 0 || p.Reason == ReasonOutboxBlocked { // its remedies do not act on the instance
		return
	}
	i := r.row
	precondition := ""
	var instead []string
	n := slices.IndexFunc(r.actions, func(a ActionInfo) bool { return a.State == "open" })
	switch {
	case n >= 0:
		a := r.actions[n]
		precondition = fmt.Sprintf("%s asked to %s it, and no worker has done that yet: wait, or cancel that plan", sanitize(a.Actor, 100), a.Action)
		instead = []string{r.storeCommand("daybook saga plans %s", a.Plan), r.storeCommand("daybook saga cancel-plan %s --reason WHY", a.Plan)}
	case p.Reason == ReasonPaused:
		return
	case !i.pausedAt.IsZero():
		precondition = "resume it first"
	case r.ended():
		precondition = "it has ended and accepts no more actions"
	case i.stuck == flow.HandlerMissing && p.Reason != flow.HandlerMissing:
		precondition = "deploy its version first"
	case r.inputFails() && (p.Reason != i.stuck || p.Step != ""):
		precondition = "fix or skip its failing input first"
	default:
		return
	}
	p.Remedy = precondition + "; then " + p.Remedy
	if r.ended() && n < 0 {
		p.Remedy = precondition
	}
	p.Commands = instead
}

func (r *inspection) step(name string) *flow.Step {
	return (&flow.Instance{Steps: r.progress.Steps}).Step(name)
}

// deadLetterProblems reports the dead letters of the saga's consumers and of the relay that block the instance.
func (r *inspection) deadLetterProblems() []Problem {
	var all []Problem
	for _, l := range r.deadLetters {
		if l.blocks {
			text := fmt.Sprintf("%s could not be processed by %s and is dead letter %s: %s", sanitize(l.Type, 100), sanitize(l.Consumer, 100), l.ID, sanitize(l.Error, 300))
			all = append(all, r.letterProblem(l.LetterInfo, "", text))
		}
	}
	if r.ended() {
		return all
	}
	for _, c := range r.commands {
		if c.blockedAtRelay() {
			text := fmt.Sprintf("%s, sent at %s, %s", sanitize(c.Type, 100), formatTime(c.sent()), c.whereText(r.now))
			all = append(all, r.letterProblem(LetterInfo{ID: c.Letter, FailedAt: c.sent()}, c.Step, text))
		}
	}
	return all
}

// letterProblem returns the problem that a dead letter causes, with its remedy.
func (r *inspection) letterProblem(l LetterInfo, step, text string) Problem {
	p := Problem{
		Reason: ReasonDeadLetter, Step: step, Text: text, Since: l.FailedAt, Letter: l.ID, Remedy: "remove the cause and redrive the dead letter",
		Commands: []string{r.storeCommand("daybook deadletter show %s", l.ID), r.storeCommand("daybook deadletter redrive %s", l.ID)},
	}
	if l.State == "retrying" {
		p.Reason, p.Remedy = ReasonRetrying, "wait, or redrive the dead letter now"
	}
	return p
}

// retries reports the steps that have failed and are retried automatically.
func (r *inspection) retries() []Problem {
	var all []Problem
	for _, s := range r.progress.Steps {
		f := s.Failure(r.now)
		if f == (flow.Failure{}) || r.awaitsUndo(s) || s.ReplacesUndo() {
			continue
		}
		prefix, direction := "", flow.Do
		if f.Undo {
			prefix, direction = "the undo of ", flow.Undo
		}
		failed := r.countAttempts(s, direction).Failed
		p := Problem{
			Reason: ReasonRetrying, Step: s.Name, Since: cmp.Or(f.Since, s.SentAt),
			Text: fmt.Sprintf("%s%s has failed %s", prefix, sanitize(s.Name, 100), formatTimes(failed)),
		}
		r.offer(&p, "wait, or retry now", offered{"retry", s.Name})
		if s.Text != "" {
			p.Text += " (" + sanitize(s.Text, 300) + ")"
		}
		if t := r.timerOf(s.Name, flow.RetryTimer, flow.UndoTimer); t != nil {
			p.Text += fmt.Sprintf("; attempt %d is due at %s", failed+1, formatTime(t.DueAt))
		}
		all = append(all, p)
	}
	return all
}

// awaitsUndo reports whether compensation has given up a step's attempts, and has yet to reach the step.
func (r *inspection) awaitsUndo(s flow.Step) bool {
	return s.State == flow.Waiting && !flow.IsFinalStep(s.Name) && (r.row.state == string(flow.Compensating) || r.isInStoppedChild(s.Name))
}

// commandRetries reports the commands that the dispatcher is retrying.
func (r *inspection) commandRetries() []Problem {
	var all []Problem
	for _, c := range r.awaitedCommands() {
		if c.retrying() {
			since := c.sent()
			if s := r.step(c.Step); s != nil {
				since = cmp.Or(s.Failure(r.now).Since, c.failingSince, since)
			}
			p := Problem{Reason: ReasonRetrying, Step: c.Step, Since: since, Text: r.describeRetry(c)}
			r.offer(&p, "wait, or retry now", offered{"retry", c.Step})
			all = append(all, p)
		}
	}
	return all
}

// describeRetry counts all failed attempts of the command's step, including those of its earlier commands.
func (r *inspection) describeRetry(c CommandInfo) string {
	if s := r.step(c.Step); s != nil {
		c.Failures = max(c.Failures, r.countAttempts(*s, flow.Direction(c.Direction)).Failed)
	}
	return describeCommand(c) + " " + c.whereText(r.now)
}
