package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// storedProblems reports the problems for which a manager marked the instance as stuck. The row names only the first
// stuck step, so the other stuck items and children come from the progress.
func (r *inspection) storedProblems() []Problem {
	i := r.row
	if i.stuck == "" {
		return nil
	}
	all := []Problem{r.storedProblem(flow.Stuck{Reason: i.stuck, Step: i.stuckStep, Text: i.stuckText, Since: i.stuckSince})}
	if i.stuckStep == "" {
		return all
	}
	for _, s := range r.progress.Steps {
		stuck, ok := flow.StuckAt(r.progress.Extra, s.Name, i.stuckSince)
		if ok && (r.isItem(s.Name) || r.nesting != nil) && s.Name != i.stuckStep {
			all = append(all, r.storedProblem(stuck))
		}
	}
	return all
}

func (r *inspection) storedProblem(stuck flow.Stuck) Problem {
	p := Problem{Reason: stuck.Reason, Step: stuck.Step, Since: stuck.Since, Text: sanitize(flow.PlainCause(stuck.Text), 500)}
	step := cmp.Or(r.step(stuck.Step), &flow.Step{})
	undoing := step.State == flow.UndoFailed || step.State == flow.UndoLater || step.State == flow.Undoing
	switch {
	case stuck.Reason == flow.HandlerMissing:
		p.Text = cmp.Or(p.Text, fmt.Sprintf("no running process has version %d of its definition", r.row.version))
		p.Remedy = fmt.Sprintf("deploy version %d of %s: it then processes the buffered inputs in order", r.row.version, sanitize(r.row.saga, 100))
	case r.row.kind == flow.HeldKind:
		r.offer(&p, "retry to run the event, or cancel to drop it", offered{"retry", ""}, offered{"cancel", ""})
	case r.inputFails():
		r.adviseOnInput(&p)
	case stuck.Reason == flow.CompensationFailed || undoing:
		p.Text = cmp.Or(p.Text, "the undo of "+sanitize(stuck.Step, 100)+" has failed")
		r.adviseOnUndo(&p, step)
	case stuck.Step == "":
		r.advise(&p, "remove the cause and retry", offered{"retry", ""})
		r.offerEnd(&p)
	default:
		r.adviseOnStep(&p, step)
	}
	p.Text = cmp.Or(p.Text, "it needs an operator")
	return p
}

// adviseOnInput sets the remedy for a buffered input that fails.
func (r *inspection) adviseOnInput(p *Problem) {
	buffered := formatCountIs(r.row.held, "input") + " buffered"
	switch cause := r.cause(); {
	case cause.State: // every action needs the state
		p.Remedy = "deploy the code that wrote its state, or declare the change in StateUpcasters; it then continues by itself"
	case cause.Steps: // the definition refuses every action
		p.Remedy = fmt.Sprintf("deploy version %d with its original steps, and make the change under a higher Version; it then continues by itself", r.row.version)
	case cause.Earlier && r.ended():
		p.Remedy = "deploy a definition that declares whether the event counts; it then continues by itself"
	case cause.Earlier:
		r.advise(p, "retry if the event is meant for this run, which then receives it; otherwise skip it", offered{"retry", ""}, offered{"skip", ""})
	case r.ended():
		p.Remedy = buffered + ", and the saga's code fails on the first: deploy a fix; it then continues by itself"
	case r.row.firstInput == store.InputTimer: // a timer cannot be skipped
		r.advise(p, buffered+", and the saga's code fails on the first, a timer: deploy a fix", offered{"retry", ""})
		r.offerEnd(p)
	default:
		r.advise(p, buffered+", and the saga's code fails on the first: deploy a fix; or skip that input", offered{"retry", ""}, offered{"skip", ""})
	}
}

// closedForGood starts the remedy for a command that no retry can get through.
const closedForGood = "its stream is closed for good, so a retry would be refused again: "

// adviseOnUndo sets the remedy for a step whose undo has failed or is overdue.
func (r *inspection) adviseOnUndo(p *Problem, step *flow.Step) {
	mark := offered{"mark", p.Step}
	switch {
	case r.metClosedStream(p.Step, true, step.UndoIntent):
		r.offer(p, closedForGood+"undo the step in another way if it still matters, and mark it as undone", mark)
		r.offerEnd(p)
	case r.row.kind == "flow" && !step.CanRetryInFlow(),
		step.State == flow.UndoFailed && step.UndoIntent == 0: // a pivot that has no undo
		r.offer(p, "undo the step manually and mark it as undone", mark)
	default:
		r.offer(p, "remove the cause and retry the compensation; or undo the step manually and mark it as undone", offered{"retry", p.Step}, mark)
	}
}

// adviseOnStep sets the remedy for a step that cannot go forward.
func (r *inspection) adviseOnStep(p *Problem, step *flow.Step) {
	retry, answer := offered{"retry", p.Step}, offered{"answer", p.Step}
	switch {
	case r.metClosedStream(p.Step, false, step.Intent):
		r.advise(p, closedForGood+"do the step's work in another way or go without it, and record the step as done", answer)
		r.offerEnd(p)
	case step.Kind == flow.KindWait:
		r.offer(p, "append the event that it waits for; or retry, which sets a new deadline", retry)
		r.offerOutcomes(p, r.canRefuse(p.Step))
		r.advise(p, p.Remedy)
	case step.Kind == flow.KindEach:
		if r.beforePivot() {
			r.offer(p, "cancel the saga, which undoes its earlier steps; or ", offered{"cancel", ""})
		}
		r.offer(p, p.Remedy+"deploy an Each function that returns a valid list, and retry, which calls it again; "+
			"or answer, which skips the step: no item is done, and the saga goes on as if it had succeeded", retry, answer)
		if r.optionalChildAround(p.Step) != "" && (r.beforePivot() || r.canRefuseInChild(p.Step)) {
			r.offerRefusal(p, r.afterGivingUp(p.Step))
		}
	case strings.HasPrefix(step.Name, flow.LateStep):
		r.offer(p, "resolve it manually, and record that", answer)
	case r.row.kind == "flow" && step.Intent == 0: // Effects.Stuck has named a command that was never sent
		r.advise(p, "resolve it manually, and record that", answer)
		r.offerEnd(p)
	case r.row.kind == "flow" && !step.CanRetryInFlow():
		r.advise(p, "do the step's work in another way and answer, which records that the step succeeded", answer)
	case r.row.kind == "process" && !step.Call && step.LacksResult && step.State == flow.Waiting: // its command has succeeded
		r.offer(p, "find out the result of the command, and answer the step with it", answer)
	default:
		returned := r.row.kind == "process" && step.Call && step.State == flow.Waiting // only its result is unusable
		r.offer(p, "remove the cause and retry the step", retry)
		r.offerOutcomes(p, r.canRefuse(p.Step) && !returned && !flow.IsRefusal(step.Text))
		r.advise(p, p.Remedy)
	}
}

// metClosedStream reports whether a command or an undo of a step was refused because its stream is closed or deleted.
// It reads the command's code, which an erasure keeps.
func (r *inspection) metClosedStream(step string, undo bool, intent int) bool {
	return slices.ContainsFunc(r.commands, func(c CommandInfo) bool {
		closed := c.Where == flow.WhereRefused && (c.Code == "stream_closed" || c.Code == "stream_deleted")
		return closed && c.Step == step && c.Intent == intent && (c.Direction == string(flow.Undo)) == undo
	})
}

// cause returns the input that made the instance stuck, if any.
func (r *inspection) cause() flow.Cause {
	return flow.CauseOf(flow.Stuck{Reason: r.row.stuck, Step: r.row.stuckStep, Text: r.row.stuckText}, r.row.progress)
}

// inputFails reports whether the definition fails on the first buffered input.
func (r *inspection) inputFails() bool { return r.row.held > 0 && r.cause().Code == flow.InputFailed }
