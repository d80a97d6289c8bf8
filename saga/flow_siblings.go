package saga

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// One reaction can send several commands or undos under one name. The functions in this file give each a step of its
// own (see [flow.SiblingStep]), and find the one that a later effect means. They move steps, so a caller must look up
// its own again.

// intents are the numbers of the latest command and undo of a name.
type intents struct{ do, undo int }

// earlierIntents returns the intents that a name had before this reaction. Call it before sending under that name.
func (fx *Effects) earlierIntents(s *flow.Step) intents {
	if fx.earlier == nil {
		fx.earlier = map[string]intents{}
	}
	if _, known := fx.earlier[s.Name]; !known {
		fx.earlier[s.Name] = intents{s.Intent, s.UndoIntent}
	}
	return fx.earlier[s.Name]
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

// undoOf returns the step of the undo of a sibling command, or nil.
func undoOf(i *flow.Instance, command *flow.Step) *flow.Step {
	if !command.HandedToUndo() {
		return nil
	}
	return i.Step(flow.StepOf(i.Steps, flow.CommandName(command.Name), flow.Undo, command.UndoIntent))
}

// makeRoomForSend frees the step of a name for a new command. That command replaces the only one of an earlier reaction,
// or among several one that has the same target.
func (fx *Effects) makeRoomForSend(name, to string) {
	s := fx.i.Step(name)
	earlier := fx.earlierIntents(s)
	first := s.Intent == earlier.do
	if (first || followsUndo(s)) && len(siblingCommands(fx.i, name)) == 0 {
		fx.forgetSiblings(name)
		return
	}
	fx.setAside(s)
	candidates := slices.DeleteFunc(siblingCommands(fx.i, name), func(c *flow.Step) bool { return c.Intent > earlier.do || c.Target() != to })
	if len(candidates) > 0 {
		fx.forgetCommand(*preferred(candidates, fx.causedInput, fx.isResolved))
	}
	if first {
		fx.forgetOldCommands(name)
	}
}

// makeRoomForUndo frees the step of a name for a new undo, and returns the intent of the command that it reverses.
func (fx *Effects) makeRoomForUndo(name, to string) int {
	s := fx.i.Step(name)
	earlier := fx.earlierIntents(s)
	latest := intents{s.Intent, s.UndoIntent}
	if len(siblingCommands(fx.i, name)) == 0 {
		if latest.undo > earlier.undo && followsUndo(s) {
			fx.setAside(s)
		} else {
			fx.forgetSiblings(name)
		}
		return latest.do
	}
	fx.setAside(s)
	hasTarget := func(c *flow.Step) bool { return c.Target() == to }
	candidates := narrow(siblingCommands(fx.i, name), hasTarget, fx.needsUndo)
	if len(candidates) > 1 {
		fx.suspectUndo(name)
	}
	command := fx.likeliest(candidates)
	intent, replaced := command.Intent, command.UndoIntent
	command.State = flow.Skipped
	command.Undoes = intent
	command.UndoIntent = latest.undo + 1
	fx.clearStuck(command.Name)
	if replaced <= earlier.undo {
		fx.forget(flow.SiblingStep(name, flow.Undo, replaced))
	}
	return intent
}

// likeliest returns the command that an undo most likely means. A timer gives up a command without a result. Any other
// reaction undoes what the flow has heard of, and the others stay awaited.
func (fx *Effects) likeliest(commands []*flow.Step) *flow.Step {
	if fx.in.Timer != "" {
		return preferred(commands, func(c *flow.Step) bool { return c.State == flow.Waiting && !c.Answered })
	}
	hasEvent := func(c *flow.Step) bool { return c.Answered }
	hasResult := func(c *flow.Step) bool { return c.State != flow.Waiting }
	return preferred(commands, fx.causedInput, hasEvent, hasResult)
}

// preferred returns the last candidate that [narrow] leaves.
func preferred(candidates []*flow.Step, criteria ...func(*flow.Step) bool) *flow.Step {
	candidates = narrow(candidates, criteria...)
	return candidates[len(candidates)-1]
}

// narrow filters the candidates by each criterion that one of them meets.
func narrow(candidates []*flow.Step, criteria ...func(*flow.Step) bool) []*flow.Step {
	for _, meets := range criteria {
		if slices.ContainsFunc(candidates, meets) {
			candidates = slices.DeleteFunc(candidates, func(s *flow.Step) bool { return !meets(s) })
		}
	}
	return candidates
}

// causedInput reports whether the reaction is to a result or an event of a sibling command, or of its undo.
func (fx *Effects) causedInput(command *flow.Step) bool {
	o := fx.in.Origin
	intent := command.Intent
	if o.Direction == flow.Undo {
		intent = command.UndoIntent
	}
	return o.Intent == intent && flow.CommandName(o.Step) == flow.CommandName(command.Name)
}

// needsUndo reports whether a sibling command may have an effect that no undo reverses.
func (fx *Effects) needsUndo(command *flow.Step) bool {
	if undo := undoOf(fx.i, command); undo != nil {
		return undo.State == flow.UndoFailed
	}
	return !wasRefused(command)
}

// isResolved reports whether a sibling command needs neither a result nor an operator.
func (fx *Effects) isResolved(command *flow.Step) bool {
	if undo := undoOf(fx.i, command); undo != nil {
		command = undo
	}
	return command.State != flow.Waiting && command.State != flow.Undoing && !isStuck(fx.i, command)
}

// setAside moves the latest command or undo of a name to a sibling step.
func (fx *Effects) setAside(s *flow.Step) {
	sibling := *s
	if followsUndo(s) {
		sibling.Name = flow.SiblingStep(s.Name, flow.Undo, s.UndoIntent)
		sibling.Intent = s.Undoes
	} else {
		sibling.Name = flow.SiblingStep(s.Name, flow.Do, s.Intent)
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
	fx.i.Steps = append(fx.i.Steps, sibling)
}

// forget removes a sibling step. A result of its command then counts as that of a replaced one.
func (fx *Effects) forget(step string) {
	fx.clearStuck(step)
	delete(fx.i.Extra, overdueExtra+step)
	fx.i.Steps = slices.DeleteFunc(fx.i.Steps, func(s flow.Step) bool { return s.Name == step })
}

func (fx *Effects) forgetCommand(command flow.Step) {
	fx.forget(command.Name)
	fx.forget(flow.SiblingStep(flow.CommandName(command.Name), flow.Undo, command.UndoIntent))
}

func (fx *Effects) forgetSiblings(name string) {
	for n := len(fx.i.Steps) - 1; n >= 0; n-- {
		if s := &fx.i.Steps[n]; isSiblingOf(s, name) {
			fx.forget(s.Name)
		}
	}
}

// forgetOldCommands keeps the last [MaxItems] resolved commands of a name, so that progress does not grow with age.
func (fx *Effects) forgetOldCommands(name string) {
	var resolved []flow.Step
	for _, command := range siblingCommands(fx.i, name) {
		if fx.isResolved(command) {
			resolved = append(resolved, *command)
		}
	}
	for _, command := range resolved[:max(0, len(resolved)-MaxItems)] {
		fx.forgetCommand(command)
	}
}

// keepSiblingsOpen lets the commands of a name that has several outlive the ending. The flow may have taken one success
// for that of all. Only a flow that gives up for another cause closes them.
func (fx *Effects) keepSiblingsOpen() {
	open := map[string]bool{}
	for n := range fx.i.Steps {
		if s := &fx.i.Steps[n]; s.IsSibling() && !followsUndo(s) {
			name := flow.CommandName(s.Name)
			succeeded := fx.Command() == name && fx.in.Origin.Direction == flow.Do && (fx.in.Reply == nil || fx.in.Reply.State == flow.ReplyDone)
			open[name] = fx.end == flow.Completed || succeeded
		}
	}
	for n := range fx.i.Steps {
		s := &fx.i.Steps[n]
		unheard := s.State == flow.Waiting || s.State == flow.Refused && isStuck(fx.i, s) && len(fx.m.replies) == 0
		if unheard && open[flow.CommandName(s.Name)] {
			s.Outlives = true
		}
	}
}

// stepToResolve returns the step that an operator means by a name: that step, unless only a sibling is stuck.
func stepToResolve(i *flow.Instance, name string) *flow.Step {
	for n := range i.Steps {
		if s := &i.Steps[n]; flow.CommandName(s.Name) == name && isStuck(i, s) {
			return s
		}
	}
	return i.Step(name)
}
