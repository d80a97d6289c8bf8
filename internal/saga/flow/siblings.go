package flow

import (
	"strconv"
	"strings"
)

// The step of a flow's name follows the latest command or undo of that name. Any other that the flow still awaits, or
// may undo, has a sibling step such as "pay#1" or "pay.undo#2". A sibling exists only in the progress: its command keeps
// the name, the intent and so the ID, whatever its item.

// The parts of a sibling's name. They are stored.
const (
	siblingSeparator = "#"
	siblingUndo      = ".undo"
)

// SiblingStep returns the name of the sibling step for a command or undo of a flow.
func SiblingStep(name string, direction Direction, intent int) string {
	if direction == Undo {
		name += siblingUndo
	}
	return name + siblingSeparator + strconv.Itoa(intent)
}

// CommandName reverses [SiblingStep]. It returns the name of any other step unchanged.
func CommandName(step string) string {
	name, _, numbered := strings.Cut(step, siblingSeparator)
	if !numbered || strings.Contains(name, itemSeparator) { // the key of an item is any text
		return step
	}
	return strings.TrimSuffix(name, siblingUndo)
}

// IsSibling reports whether the step has a name of [SiblingStep].
func (s *Step) IsSibling() bool { return CommandName(s.Name) != s.Name }

// HandedToUndo reports whether the step is a sibling whose undo was sent. The step of that undo then has its progress.
func (s *Step) HandedToUndo() bool { return s.State == Skipped && s.UndoIntent > 0 && s.IsSibling() }

// StepOf returns the name of the step that follows a command or undo of a flow: its sibling step, or else name.
func StepOf(steps []Step, name string, direction Direction, intent int) string {
	sibling := SiblingStep(name, direction, intent)
	for n := range steps {
		if steps[n].Name == sibling {
			return sibling
		}
	}
	return name
}

// StepOfItem returns the name of the step that follows the latest command, call or undo of a flow's item, such as
// "pay:ann". It returns any other name unchanged.
func StepOfItem(steps []Step, name string) string {
	base, item := SplitItem(name)
	for n := range steps {
		s := &steps[n]
		if own, _ := SplitItem(s.Name); item != "" && s.Item == item && CommandName(own) == base && !s.Replaced && !s.HandedToUndo() {
			return s.Name
		}
	}
	return name
}

// SentTo precedes the target in [Step.Sent].
const SentTo = " to "

// Target returns the target of the step's latest command or undo.
func (s *Step) Target() string {
	_, to, _ := strings.Cut(s.Sent, SentTo)
	return to
}
