package saga

import (
	"reflect"
)

// checkProcess finds the errors that could keep a process from reaching a definite end.
func checkProcess[S any](c *checks, p *Process[S]) {
	c.named()
	checkState[S](c)
	checkStart(c, p.Start)
	checkCommand(c, "", "Completed", p.Completed)
	checkCommand(c, "", "Compensated", p.Compensated)
	checkRetry(c, "", "UndoRetry", p.UndoRetry)
	checkDuration(c, "", "UndoDeadline", p.UndoDeadline)
	if len(p.Steps) == 0 {
		c.fault("", "declare a step", "field Steps is empty")
	}
	s := stepChecks[S]{checks: c, names: map[string]bool{}, byKey: map[reflect.Type]string{}, pivot: pivotOf(p)}
	for n := range p.Steps {
		if step := &p.Steps[n]; step.Together != nil {
			s.group(n, step)
		} else {
			s.step(n, step)
		}
	}
}

// pivotIndex returns the index of the pivot in p.Steps, or len(p.Steps) if there is none.
func pivotOf[S any](p *Process[S]) int {
	for n := range p.Steps {
		if p.Steps[n].Pivot {
			return n
		}
	}
	return len(p.Steps)
}

type stepChecks[S any] struct {
	*checks
	names map[string]bool
	byKey map[reflect.Type]string // the name of the step that each event type answers by key
	pivot int
}

func (c *stepChecks[S]) name(step *Step[S]) {
	switch {
	case !stepForm.MatchString(step.Name):
		c.fault(step.Name, "use 1 to 48 lowercase letters, digits and dashes", "field Name: %q is invalid", step.Name)
	case reserved(step.Name):
		c.fault(step.Name, "use another name", "field Name: %q is reserved for the final command", step.Name)
	case c.names[step.Name]:
		c.fault(step.Name, "give each step a unique name", "field Name: %q is used twice", step.Name)
	}
	c.names[step.Name] = true
}

// checkGroup checks a group of concurrent steps, which is at index n of Process.Steps.
func (c *stepChecks[S]) group(n int, g *Step[S]) {
	c.name(g)
	if len(g.Together) == 0 {
		c.fault(g.Name, "add steps, or leave Together out", "field Together is empty")
	}
	if g.Send.isSet() || g.Undo.isSet() || g.Succeeded != nil || g.Refused != nil || g.Failed != nil || g.Deadline != 0 ||
		g.Retry != (Retry{}) || g.NothingToUndo != "" {
		c.fault(g.Name, "set the other fields on its members", "a group may set only Name, If and Together")
	}
	if g.Pivot {
		c.fault(g.Name, "make a single step the pivot", "field Pivot: a group does not complete atomically, so it cannot be the pivot")
	}
	for k := range g.Together {
		member := &g.Together[k]
		if member.Pivot {
			c.fault(member.Name, "put the step after the group "+g.Name, "field Pivot: the pivot is inside a group")
		}
		if member.Together != nil {
			c.name(member)
			c.fault(member.Name, "move its steps into "+g.Name, "field Together: groups cannot be nested")
			continue
		}
		c.step(n, member)
	}
}

func (c *stepChecks[S]) step(n int, step *Step[S]) {
	c.name(step)
	if !step.Send.isSet() {
		c.fault(step.Name, "set it with saga.Send", "field Send is empty")
	}
	checkCommand(c.checks, step.Name, "Send", step.Send)
	checkCommand(c.checks, step.Name, "Undo", step.Undo)
	checkRetry(c.checks, step.Name, "Retry", step.Retry)
	checkDuration(c.checks, step.Name, "Deadline", step.Deadline)
	c.answers(step)
	c.turning(n, step)
}

// checkCompensation checks the rules that depend on whether a step comes before or after the pivot.
func (c *stepChecks[S]) turning(n int, step *Step[S]) {
	declaresUndo := step.Undo.isSet() || step.NothingToUndo != ""
	if n < c.pivot && !declaresUndo {
		c.fault(step.Name, "set Undo, or say in NothingToUndo why none is needed, or make it the Pivot", "the step is before the pivot and has neither Undo nor NothingToUndo")
	}
	if step.Undo.isSet() && step.NothingToUndo != "" {
		c.fault(step.Name, "remove one of them", "the step has both Undo and NothingToUndo")
	}
	if step.Deadline > 0 && !step.Undo.isSet() {
		remedy := "set Undo, or leave Deadline out"
		if step.NothingToUndo != "" {
			remedy = "set Undo in place of NothingToUndo, or leave Deadline out"
		}
		c.fault(step.Name, remedy, "the step has a Deadline and no Undo, but may still succeed after the deadline")
	}
	if n > c.pivot && len(step.Refused) > 0 {
		c.fault(step.Name, "move the step before the pivot, or remove Refused", "the step can be refused after the pivot, where the saga cannot compensate")
	}
	if n < c.pivot && step.Retry.Forever {
		c.fault(step.Name, "set Attempts, or move the step after the pivot", "field Retry: Forever before the pivot: the saga might never end")
	}
	if n > c.pivot && step.Pivot {
		c.fault(step.Name, "keep one pivot", "field Pivot: an earlier step is already the pivot")
	}
}

func (c *stepChecks[S]) answers(step *Step[S]) {
	seen := map[reflect.Type]bool{}
	for _, some := range answersOf(step) {
		for _, a := range some.answers {
			if !c.event(step.Name, some.field, a.event) {
				continue
			}
			if a.fold == nil {
				c.fault(step.Name, "pass a function that returns the state", "field %s: %s has no function", some.field, a.event)
			}
			if seen[a.event] {
				c.fault(step.Name, "remove one", "field %s: %s is listed twice among the step's answers", some.field, a.event)
			}
			seen[a.event] = true
			if a.key == nil {
				continue
			}
			c.keyed(step.Name, some.field, a.event, a.key)
			if other, taken := c.byKey[a.event]; taken && other != step.Name {
				c.fault(step.Name, "use On in one of them, or two different event types", "field %s: %s also answers step %q by key, so it is ambiguous", some.field, a.event, other)
			}
			c.byKey[a.event] = step.Name
		}
	}
	if len(step.Succeeded) == 0 && len(step.Refused)+len(step.Failed) > 0 {
		c.fault(step.Name, "list the success event in Succeeded", "the step has Refused or Failed and no Succeeded, so any executed command would count as a success")
	}
}
