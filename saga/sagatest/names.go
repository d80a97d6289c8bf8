package sagatest

import (
	"slices"
	"strconv"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Suffixes that turn the name of a step into the name of its timer, or of its undo.
const (
	deadlineTimer     = "/deadline"
	undoDeadlineTimer = "/undo-deadline"
	untilTimer        = "/until"
	undoSuffix        = ".undo"
)

// declaredName returns the name of a step without its item.
func declaredName(step string) string {
	name, _ := flow.SplitItem(step)
	return name
}

// stepsNamed returns the steps that a name stands for: the items of a step with Each, the steps inside a child, one step
// in all children, or else the step itself.
func (s *Scenario) stepsNamed(name string) (steps []string) {
	if !s.hasItems(name) {
		return []string{name}
	}
	nesting := flow.NestingOf(s.instance.Extra)
	for _, p := range s.instance.Steps {
		if p.Kind != flow.KindEach && p.Kind != flow.KindChild && nesting.Covers(name, p.Name) {
			steps = append(steps, p.Name)
		}
	}
	return steps
}

// hasItems reports whether a name stands for other steps.
func (s *Scenario) hasItems(name string) bool {
	if s.instance == nil {
		return false
	}
	if p := s.instance.Step(name); p != nil && p.Kind == flow.KindEach {
		return true
	}
	nesting := flow.NestingOf(s.instance.Extra)
	return nesting != nil && slices.ContainsFunc(s.instance.Steps, func(p flow.Step) bool { return nesting.Covers(name, p.Name) })
}

// commandsNamed returns the commands whose result a When method delivers for a name; see [Scenario.WhenReply].
func (s *Scenario) commandsNamed(name string) (found []*sentCommand) {
	if step := s.stepOfItem(name); step != "" {
		return []*sentCommand{s.lastCommand(step)}
	}
	if c := s.siblingNamed(name); c != nil {
		return []*sentCommand{c}
	}
	for _, step := range s.stepsNamed(name) {
		found = append(found, s.lastCommand(step))
	}
	if s.instance != nil && s.instance.Step(name) == nil { // the key of an item may look like a number
		found = append(found, s.numberedCommand(name))
	}
	return slices.DeleteFunc(found, func(c *sentCommand) bool {
		return c == nil || s.hasItems(name) && (c.result != "" || c.closed && !s.instance.Step(c.Step).ReplacesUndo())
	})
}

// stepOfItem returns the step of a flow that a name such as "pay:ann" means, or "" if the name is that of no item.
func (s *Scenario) stepOfItem(name string) string {
	if s.instance == nil {
		return ""
	}
	if p := s.instance.Step(flow.StepOfItem(s.instance.Steps, name)); p != nil && p.Item != "" && name != declaredName(name) {
		return p.Name
	}
	return ""
}

// siblingNamed returns the command that a name means among several of one name in a flow, or nil if the usual rules apply.
func (s *Scenario) siblingNamed(name string) *sentCommand {
	if last := s.lastCommand(name); last == nil || last.result == "" {
		return nil
	}
	for _, p := range slices.Backward(s.instance.Steps) {
		if p.IsSibling() && flow.CommandName(p.Name) == name && (p.State == flow.Waiting || p.State == flow.Undoing) {
			return s.numberedCommand(p.Name)
		}
	}
	return nil
}

// numberedCommand returns the command with a name such as "charge#1" or "charge.undo#1", or nil if there is none.
func (s *Scenario) numberedCommand(name string) *sentCommand {
	hash := strings.LastIndexByte(name, '#')
	n, err := strconv.Atoi(name[hash+1:])
	if hash < 0 || err != nil {
		return nil
	}
	step := name[:hash]
	direction := flow.Do
	switch {
	case flow.IsFinalStep(step):
		direction = flow.End
	case s.instance.Step(step) == nil:
		step = strings.TrimSuffix(step, undoSuffix)
		direction = flow.Undo
	}
	return s.commandsByID[flow.CommandID(s.instance.Ref, step, direction, n)]
}
