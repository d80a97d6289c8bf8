package saga

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// checkProcess finds the errors that could keep a process from reaching a definite end.
func checkProcess[S any](c *validator, p *Process[S]) {
	c.checkCommon()
	checkState[S](c)
	checkStart(c, p.Start)
	checkCommand(c, "", "Completed", p.Completed)
	checkCommand(c, "", "Compensated", p.Compensated)
	checkRetry(c, "", "UndoRetry", p.UndoRetry)
	checkDuration(c, "", "UndoDeadline", p.UndoDeadline)
	if len(p.Steps) == 0 {
		c.addError("", "declare a step", "field Steps is empty")
	}
	pivot := slices.IndexFunc(p.Steps, func(s Step[S]) bool { return s.Pivot })
	if pivot < 0 {
		pivot = len(p.Steps)
	}
	s := stepValidator[S]{validator: c, names: map[string]bool{}, byKey: map[reflect.Type]string{}, pivot: pivot}
	for n := range p.Steps {
		if step := &p.Steps[n]; step.Together != nil {
			s.checkGroup(n, step)
		} else {
			s.checkStep(n, step)
		}
	}
}

type stepValidator[S any] struct {
	*validator
	names map[string]bool
	byKey map[reflect.Type]string // the name of the step that each event type answers by key
	pivot int                     // its index in Process.Steps, or their number if there is none
}

func (c *stepValidator[S]) checkName(step *Step[S]) {
	switch {
	case !stepNamePattern.MatchString(step.Name):
		c.addError(step.Name, "use 1 to 48 lowercase letters, digits and dashes", "field Name: %q is invalid", step.Name)
	case flow.IsFinalStep(step.Name):
		c.addError(step.Name, "use another name", "field Name: %q is reserved for the final command", step.Name)
	case c.names[step.Name]:
		c.addError(step.Name, "give each step a unique name", "field Name: %q is used twice", step.Name)
	}
	c.names[step.Name] = true
}

// checkGroup checks a group of concurrent steps, which is at index n of Process.Steps.
func (c *stepValidator[S]) checkGroup(n int, g *Step[S]) {
	c.checkName(g)
	if len(g.Together) == 0 {
		c.addError(g.Name, "add steps, or leave Together out", "field Together is empty")
	}
	if g.Send.isSet() || g.Undo.isSet() || g.Succeeded != nil || g.Refused != nil || g.Failed != nil || g.Deadline != 0 ||
		g.Retry != (Retry{}) || g.NothingToUndo != "" {
		c.addError(g.Name, "set the other fields on its members", "a group may set only Name, If and Together")
	}
	if g.Pivot {
		c.addError(g.Name, "make a single step the pivot", "field Pivot: a group does not complete atomically, so it cannot be the pivot")
	}
	for k := range g.Together {
		member := &g.Together[k]
		if member.Pivot {
			c.addError(member.Name, "put the step after the group "+g.Name, "field Pivot: the pivot is inside a group")
		}
		if member.Together != nil {
			c.checkName(member)
			c.addError(member.Name, "move its steps into "+g.Name, "field Together: groups cannot be nested")
			continue
		}
		c.checkStep(n, member)
	}
}

func (c *stepValidator[S]) checkStep(n int, step *Step[S]) {
	c.checkName(step)
	if !step.Send.isSet() {
		c.addError(step.Name, "set it with saga.Send", "field Send is empty")
	}
	checkCommand(c.validator, step.Name, "Send", step.Send)
	checkCommand(c.validator, step.Name, "Undo", step.Undo)
	checkRetry(c.validator, step.Name, "Retry", step.Retry)
	checkDuration(c.validator, step.Name, "Deadline", step.Deadline)
	c.checkAnswers(step)
	c.checkCompensation(n, step)
}

// checkCompensation checks the rules that depend on whether a step comes before or after the pivot.
func (c *stepValidator[S]) checkCompensation(n int, step *Step[S]) {
	declaresUndo := step.Undo.isSet() || step.NothingToUndo != ""
	if n < c.pivot && !declaresUndo {
		c.addError(step.Name, "set Undo, or say in NothingToUndo why none is needed, or make it the Pivot", "the step is before the pivot and has neither Undo nor NothingToUndo")
	}
	if step.Undo.isSet() && step.NothingToUndo != "" {
		c.addError(step.Name, "remove one of them", "the step has both Undo and NothingToUndo")
	}
	if step.Deadline > 0 && !step.Undo.isSet() {
		remedy := "set Undo, or leave Deadline out"
		if step.NothingToUndo != "" {
			remedy = "set Undo in place of NothingToUndo, or leave Deadline out"
		}
		c.addError(step.Name, remedy, "the step has a Deadline and no Undo, but may still succeed after the deadline")
	}
	if n > c.pivot && len(step.Refused) > 0 {
		c.addError(step.Name, "move the step before the pivot, or remove Refused", "the step can be refused after the pivot, where the saga cannot compensate")
	}
	if n < c.pivot && step.Retry.Forever {
		c.addError(step.Name, "set Attempts, or move the step after the pivot", "field Retry: Forever before the pivot: the saga might never end")
	}
	if n > c.pivot && step.Pivot {
		c.addError(step.Name, "keep one pivot", "field Pivot: an earlier step is already the pivot")
	}
}

func (c *stepValidator[S]) checkAnswers(step *Step[S]) {
	seen := map[reflect.Type]bool{}
	for _, list := range answerLists(step) {
		for _, a := range list.answers {
			if !c.checkEvent(step.Name, list.field, a.event) {
				continue
			}
			if a.fold == nil {
				c.addError(step.Name, "pass a function that returns the state", "field %s: %s has no function", list.field, a.event)
			}
			if seen[a.event] {
				c.addError(step.Name, "remove one", "field %s: %s is listed twice among the step's answers", list.field, a.event)
			}
			seen[a.event] = true
			if a.key == nil {
				continue
			}
			c.checkKey(step.Name, list.field, a.event, a.key)
			if other, taken := c.byKey[a.event]; taken && other != step.Name {
				c.addError(step.Name, "use On in one of them, or two different event types", "field %s: %s also answers step %q by key, so it is ambiguous", list.field, a.event, other)
			}
			c.byKey[a.event] = step.Name
		}
	}
	if len(step.Succeeded) == 0 && len(step.Refused)+len(step.Failed) > 0 {
		c.addError(step.Name, "list the success event in Succeeded", "the step has Refused or Failed and no Succeeded, so any executed command would count as a success")
	}
}
