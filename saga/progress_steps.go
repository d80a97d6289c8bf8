package saga

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// progress describes the steps of an instance. timers has the due times of its timers.
func (q *sequence) progress(i *flow.Instance, timers map[string]time.Time) []StepProgress {
	var steps []StepProgress
	for _, entry := range q.entries {
		p := q.stepProgress(i, entry.name, timers)
		if entry.group {
			for _, member := range entry.steps {
				item := q.stepProgress(i, member.name, timers)
				if p.Status == Skipped {
					skip(&item)
				}
				p.Items = append(p.Items, item)
			}
		}
		for s := range itemsOf(i, entry.name) {
			item := q.stepProgress(i, s.Name, timers)
			_, item.Name, _ = q.split(s.Name)
			if s.Kind == flow.KindChild {
				item.Name = flow.UnescapeKey(item.Name)
			}
			p.Items = append(p.Items, item)
		}
		if q.declared(entry.name) == nil { // a child has a status of its own
			p.Status = statusWithItems(p)
		}
		steps = append(steps, p)
	}
	return steps
}

// Describe returns why an instance compensates, and the progress of its steps.
func (m *processMachine) Describe(i *flow.Instance, timers map[string]time.Time) (Cause, []StepProgress) {
	return causeOf(flow.BlameOf(i.State, i.Extra), flow.NestingOf(i.Extra)), m.root.progress(i, timers)
}

// Describe is [processMachine.Describe] for a flow or a delayed command.
func (m *baseMachine) Describe(i *flow.Instance, _ map[string]time.Time) (Cause, []StepProgress) {
	return causeOf(flow.BlameOf(i.State, i.Extra), flow.NestingOf(i.Extra)), flowProgress(i)
}

// skip marks a step as skipped, with all that is inside it.
func skip(p *StepProgress) {
	p.Status = Skipped
	for n := range p.Items {
		skip(&p.Items[n])
	}
}

// stepProgress describes a step, with its steps if it is a child.
func (q *sequence) stepProgress(i *flow.Instance, name string, timers map[string]time.Time) StepProgress {
	p := q.ownProgress(i, name, timers)
	p.Name = stepBase(name)
	step := q.plan(name)
	if step == nil || step.child == nil {
		return p
	}
	inside := *i
	if s := i.Step(name); s != nil {
		inside.State = childState(s)
	}
	p.Items = q.childOf(step).progress(&inside, timers)
	switch cause, gaveUp := flow.GaveUp(i.Extra, name); {
	case p.Status == Skipped:
		skip(&p)
	case !gaveUp || inside.State == flow.Running: // it may still wait for the other items of a step
	case cause.Code == CodeDeadline:
		p.TimedOut = true
	case p.Status == LeftOut:
	case cause.Outcome == flow.OutcomeRefusal:
		p.Status, p.Code = Refused, cause.Code
	default:
		p.Status, p.Code = Failed, cause.Code
	}
	return p
}

func (q *sequence) ownProgress(i *flow.Instance, name string, timers map[string]time.Time) StepProgress {
	s := i.Step(name)
	if s == nil {
		return StepProgress{Status: NotStarted}
	}
	p := storedProgress(s)
	if why, ok := flow.LeftOut(i.Extra, name); ok {
		p.Status = LeftOut
		p.Code = why.Code
		p.TimedOut = why.TimedOut
		return p
	}
	step := q.declared(name)
	switch {
	case s.Kind == flow.KindEach && s.State == flow.Refused: // its list of items is invalid
		p.Status = Failed
	case i.State == flow.Running && p.Status == Compensating && s.Again: // it is undone for another attempt
		p.Status = Running
	case i.State == flow.Running && p.Status == Compensated: // it was undone after its last attempt
		p.Status = Failed
	case i.State == flow.Compensating && p.Status == Running: // its undo is yet to be sent
		p.Status = Compensating
	case s.State == flow.Refused && step != nil && step.answers[s.Text].outcome == refused: // the text is an event's type
		p.Status = Refused
	case s.State == flow.Refused && step != nil && step.answers[s.Text].outcome == failed:
		p.Status = Failed
	case p.Status != Running || step == nil:
	case step.kind == flow.KindUntil:
		p.Status = Waiting
		p.Until = timers[name+untilTimer]
	case step.does == flow.KindWait:
		p.Status = Waiting
		p.Until = timers[name+deadlineTimer]
		for eventType, answer := range step.answers {
			if answer.outcome != failed {
				p.Awaits = append(p.Awaits, eventType)
			}
		}
		slices.Sort(p.Awaits)
	}
	return p
}

// statusWithItems returns the status of a step, given that of its items. The step's stored state follows them only when
// the instance ends.
func statusWithItems(p StepProgress) Status {
	has := func(status Status) bool {
		return slices.ContainsFunc(p.Items, func(item StepProgress) bool { return item.Status == status })
	}
	for _, status := range []Status{Refused, Failed, Compensating} {
		if has(status) {
			return status
		}
	}
	switch {
	case has(Compensated) && has(Completed):
		return Compensating
	case has(Compensated):
		return Compensated
	case has(LeftOut) && !has(Completed) && !has(Running) && !has(Waiting):
		return LeftOut
	}
	return p.Status
}

func flowProgress(i *flow.Instance) []StepProgress {
	var steps []StepProgress
	for n := range i.Steps {
		s := &i.Steps[n]
		if s.Intent == 0 || s.IsSibling() { // without an intent, Effects.Stuck has named it, and nothing was sent
			continue
		}
		p := commandProgress(i, s)
		commands := slices.DeleteFunc(currentCommands(i, s.Name), func(c *flow.Step) bool { return c.Call })
		if len(commands) == 1 && commands[0].Item == "" {
			commands = nil
		}
		for _, command := range commands {
			item := commandProgress(i, cmp.Or(undoOf(i, command), command))
			item.Name = cmp.Or(command.Item, strconv.Itoa(command.Intent))
			p.Items = append(p.Items, item)
		}
		steps = append(steps, p)
	}
	return steps
}

func commandProgress(i *flow.Instance, s *flow.Step) StepProgress {
	p := storedProgress(s)
	if p.Status == Skipped || p.Status == Running && flowEnded(i) && !s.Outlives {
		p.Status = Closed
	}
	return p
}

// storedProgress describes a step as far as its stored form tells.
func storedProgress(s *flow.Step) StepProgress {
	p := StepProgress{Name: s.Name, Status: Running, TimedOut: flow.IsMissedDeadline("timer", s.Text), StartedAt: s.BeganAt.UTC()}
	switch s.State {
	case flow.Done:
		p.Status = Completed
	case flow.Skipped:
		p.Status = Skipped
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		p.Status = Compensating
	case flow.Undone:
		p.Status = Compensated
	case flow.Refused:
		p.Status = Failed
		if state, code, _ := flow.RefusalOf(s.Text); state == flow.ReplyRefused && !p.TimedOut {
			p.Status = Refused
			p.Code = code
		}
	}
	return p
}
