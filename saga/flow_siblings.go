package saga

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The step of a name follows its latest command or undo. The functions in this file give each other one that still
// matters a step of its own (see [flow.SiblingStep]), and find the one that an effect means. They move steps, so a caller
// must look up its own again.

// Item returns the name of one of several commands or calls that a [Flow] has open under a name. Every method of [Effects]
// that takes the name of a command or call accepts it:
//
//	fx.Send(saga.Item("reserve", seat), seat, Reserve{})
//
// item is an ID of at most 200 bytes, and is stored unencrypted. If it is empty, Item returns name.
func Item(name, item string) string {
	if item == "" {
		return name
	}
	return flow.ItemStep(name, item)
}

// splitName reverses [Item]. For an invalid item it fails the reaction.
func (fx *Effects) splitName(qualified string) (name, item string) {
	name, item = flow.SplitItem(qualified)
	if fault := checkItemKey(item); name != qualified && fault != "" {
		fx.fail(fmt.Errorf("saga: %s: the item of %q has %s", fx.i.Ref, name, fault))
	}
	return name, item
}

// failOpen fails a reaction that uses the name of an open command or call again.
func (fx *Effects) failOpen(open *flow.Step) {
	name := stepBase(open.Name)
	fx.fail(fmt.Errorf("saga: %s: %q is still open, and sending it again could repeat its effect: "+
		"await its result or undo it first, or give each its own item with saga.Item(%q, id)", fx.i.Ref, Item(name, open.Item), name))
}

// followsUndo reports whether the latest that a step has sent is an undo.
func followsUndo(s *flow.Step) bool { return undoing(s) || s.State == flow.Undone }

func isSiblingOf(s *flow.Step, name string) bool {
	return s.Name != name && flow.CommandName(s.Name) == name
}

// siblingCommands returns the sibling steps of a name's commands, oldest first.
func siblingCommands(i *flow.Instance, name string) (steps []*flow.Step) {
	for n := range i.Steps {
		if s := &i.Steps[n]; isSiblingOf(s, name) && !followsUndo(s) {
			steps = append(steps, s)
		}
	}
	return steps
}

// currentCommands returns the steps of a name's commands that no later one has replaced, oldest first.
func currentCommands(i *flow.Instance, name string) []*flow.Step {
	commands := siblingCommands(i, name)
	if s := i.Step(name); s != nil && s.Intent > 0 && i.Step(flow.SiblingStep(name, flow.Do, s.Intent)) == nil {
		commands = append(commands, s)
	}
	return slices.DeleteFunc(commands, func(c *flow.Step) bool { return c.Replaced })
}

// undoOf returns the step of the undo of a sibling command, or nil.
func undoOf(i *flow.Instance, command *flow.Step) *flow.Step {
	if !command.HandedToUndo() {
		return nil
	}
	return i.Step(flow.StepOf(i.Steps, flow.CommandName(command.Name), flow.Undo, command.UndoIntent))
}

// commandsMeant returns the latest command of a name and item, if there is one. Release 0.7 has stored several commands
// of one name without items. Those are told apart by their targets, and so there may be several.
func (fx *Effects) commandsMeant(name, item, to string) []*flow.Step {
	commands := slices.DeleteFunc(currentCommands(fx.i, name), func(c *flow.Step) bool { return c.Item != item && c.Item != "" })
	if n := slices.IndexFunc(commands, func(c *flow.Step) bool { return c.Item == item }); n >= 0 && (item != "" || len(commands) == 1) {
		return commands[n : n+1]
	}
	return slices.DeleteFunc(commands, func(c *flow.Step) bool { return c.Target() != to && c.Target() != cmp.Or(item, to) })
}

// isOpen reports whether the flow has heard nothing of a command, and has not undone it.
func isOpen(command *flow.Step) bool {
	return command.State == flow.Waiting && !command.Answered && !command.Marked
}

// makeRoomForSend frees the step of a name for a new command, which replaces the latest of its item. If that one is open,
// it fails the reaction and returns false.
func (fx *Effects) makeRoomForSend(name, item, to string) bool {
	if s := fx.i.Step(name); s.Intent > 0 {
		fx.setAside(s)
	}
	if previous := fx.commandsMeant(name, item, to); len(previous) > 0 {
		command := last(narrow(previous, fx.causedInput, fx.isResolved))
		if isOpen(command) {
			fx.failOpen(command)
			return false
		}
		fx.replace(command)
	}
	fx.forgetOldCommands(name)
	return true
}

// replace ends the wait for a sibling command. Its undo stays awaited, and stays stuck if it has failed.
func (fx *Effects) replace(command *flow.Step) {
	if command.State == flow.Waiting { // an event shows that it has run
		command.State = flow.Done
	}
	latest := cmp.Or(undoOf(fx.i, command), command)
	command.Replaced = true
	latest.Replaced = true
	if latest.State != flow.UndoFailed {
		fx.clearStuck(latest.Name)
	}
}

// commandToUndo returns the command that an undo means, or why it must not be sent.
func (fx *Effects) commandToUndo(name, item, to string) (*flow.Step, error) {
	commands := narrow(fx.commandsMeant(name, item, to), fx.lacksUndo)
	if slices.ContainsFunc(commands, func(c *flow.Step) bool { return c.State != flow.Done }) {
		if commands = narrow(commands, fx.causedInput); len(commands) > 1 {
			return nil, errors.New("several commands without an item have its target, and not all have succeeded: let an operator answer the others")
		}
	}
	if len(commands) == 0 {
		return nil, errors.New("no such command was sent")
	}
	command := last(commands)
	id := flow.CommandID(fx.i.Ref, name, flow.Do, command.Intent)
	isLate := fx.in.Origin.Direction == flow.Do && fx.causedInput(command) &&
		!slices.ContainsFunc(fx.fx.Commands, func(c flow.Command) bool { return c.Undoes == id })
	if undo := cmp.Or(undoOf(fx.i, command), command); followsUndo(undo) && undo.State != flow.UndoFailed && !isLate {
		return nil, errors.New("the command already has an undo, and a second could reverse it twice: record the first in the state")
	}
	return command, nil
}

// makeRoomForUndo frees the step of a command's name for its undo, and returns that step.
func (fx *Effects) makeRoomForUndo(command *flow.Step) *flow.Step {
	name := flow.CommandName(command.Name)
	if len(siblingCommands(fx.i, name)) == 0 {
		return command
	}
	sibling := flow.SiblingStep(name, flow.Do, command.Intent)
	fx.setAside(fx.i.Step(name))
	fx.forget(flow.SiblingStep(name, flow.Undo, fx.i.Step(sibling).UndoIntent))
	s, command := fx.i.Step(name), fx.i.Step(sibling)
	command.State = flow.Skipped
	command.Undoes = command.Intent
	command.UndoIntent = s.UndoIntent + 1
	fx.clearStuck(sibling)
	s.Item = command.Item
	return s
}

func last(steps []*flow.Step) *flow.Step { return steps[len(steps)-1] }

// narrow filters the candidates by each criterion that one of them meets.
func narrow(candidates []*flow.Step, criteria ...func(*flow.Step) bool) []*flow.Step {
	for _, meets := range criteria {
		if slices.ContainsFunc(candidates, meets) {
			candidates = slices.DeleteFunc(candidates, func(s *flow.Step) bool { return !meets(s) })
		}
	}
	return candidates
}

// causedInput reports whether the reaction is to a result or an event of a command, or of its undo.
func (fx *Effects) causedInput(command *flow.Step) bool {
	o := fx.in.Origin
	intent := command.Intent
	if o.Direction == flow.Undo {
		intent = command.UndoIntent
	}
	return o.Intent == intent && flow.CommandName(o.Step) == flow.CommandName(command.Name)
}

// lacksUndo reports whether a command is neither refused, nor has an undo that stands.
func (fx *Effects) lacksUndo(command *flow.Step) bool {
	if undo := cmp.Or(undoOf(fx.i, command), command); followsUndo(undo) {
		return undo.State == flow.UndoFailed
	}
	return !wasRefused(command)
}

// isResolved reports whether a sibling command needs neither a result nor an operator.
func (fx *Effects) isResolved(command *flow.Step) bool {
	if undo := undoOf(fx.i, command); undo != nil {
		command = undo
	}
	return !slices.Contains([]flow.StepState{flow.Waiting, flow.Undoing, flow.UndoFailed}, command.State) && !isStuck(fx.i, command)
}

// setAside moves the latest command or undo of a name to a sibling step. If the step has both, each gets one.
func (fx *Effects) setAside(s *flow.Step) {
	var moved []flow.Step
	sibling := *s
	sibling.Name = flow.SiblingStep(s.Name, flow.Do, s.Intent)
	if followsUndo(s) {
		if fx.i.Step(sibling.Name) == nil {
			command := sibling
			command.State = flow.Skipped
			moved = append(moved, command)
		}
		sibling.Name = flow.SiblingStep(s.Name, flow.Undo, s.UndoIntent)
		sibling.Intent = s.Undoes
	} else {
		sibling.UndoIntent = 0
		sibling.Undoes = 0
	}
	for _, prefix := range []string{flow.StuckExtra, overdueExtra} {
		if value, ok := fx.i.Extra[prefix+s.Name]; ok {
			fx.i.Extra[prefix+sibling.Name] = value
			delete(fx.i.Extra, prefix+s.Name)
		}
	}
	s.Text = ""
	s.Marked = false
	fx.i.Steps = append(append(fx.i.Steps, moved...), sibling)
}

// forget removes a sibling step. A result of its command then counts as that of a replaced one.
func (fx *Effects) forget(step string) {
	fx.clearStuck(step)
	delete(fx.i.Extra, overdueExtra+step)
	fx.i.Steps = slices.DeleteFunc(fx.i.Steps, func(s flow.Step) bool { return s.Name == step })
}

// forgetOldCommands removes the resolved commands of a name that no effect can mean, and all but the last [MaxItems] of the
// others, so that progress does not grow with age. A replaced command stays until its reply has come.
func (fx *Effects) forgetOldCommands(name string) {
	var obsolete, resolved []flow.Step
	for _, command := range siblingCommands(fx.i, name) {
		switch {
		case !fx.isResolved(command):
		case command.Replaced && (command.State != flow.Done || command.Carried):
			obsolete = append(obsolete, *command)
		default:
			resolved = append(resolved, *command)
		}
	}
	for _, command := range append(obsolete, resolved[:max(0, len(resolved)-MaxItems)]...) {
		fx.rememberEffect(&command)
		fx.forget(command.Name)
		fx.forget(flow.SiblingStep(name, flow.Undo, command.UndoIntent))
	}
}

// keepSiblingsOpen lets the commands of a name that has several outlive the ending. The flow may have taken one success
// for that of all. A flow that gives up closes them, unless they are notifications.
func (fx *Effects) keepSiblingsOpen() {
	several := map[string]bool{}
	for n := range fx.i.Steps {
		if s := &fx.i.Steps[n]; !s.Call && !s.Replaced && (s.Item != "" || s.IsSibling()) {
			several[flow.CommandName(s.Name)] = true
		}
	}
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		name := flow.CommandName(s.Name)
		unheard := s.State == flow.Waiting || s.State == flow.Refused && isStuck(fx.i, s) && len(fx.m.replies) == 0
		if unheard && several[name] && (fx.end == flow.Completed || fx.m.notifies(name)) {
			s.Outlives = true
		}
	}
}

// stepToResolve returns the step that an operator means by a name: that step, unless only a sibling is stuck.
func stepToResolve(i *flow.Instance, name string) *flow.Step {
	name = flow.StepOfItem(i.Steps, name)
	for n := range i.Steps {
		if s := &i.Steps[n]; flow.CommandName(s.Name) == name && isStuck(i, s) {
			return s
		}
	}
	return i.Step(name)
}
