package flow

// ReplacesUndo reports whether the step's next undo is pending because an answer has arrived late, and not because the
// previous undo has failed.
func (s *Step) ReplacesUndo() bool { return s.State == UndoLater && s.UndoAttempts == 0 }

// Condition says when a dispatcher calls the handler of an undo whose command only appends. The undo of any other command
// always runs, because the store does not show all that its handler has done. The values are stored.
type Condition string

// The conditions. With the zero value, the undo always runs.
const (
	// Probe never runs the undo. The dispatcher cancels the command unless it is stored, and replies with [CodeNotStored],
	// [CodeNoEvents] or [CodeStored]. A process then decides, because only it knows what the command's events mean.
	Probe Condition = "probe"
	// IfStored runs the undo if the command has stored events.
	IfStored Condition = "stored"
	// IfFirst runs the undo if the command has stored events, and no equal undo of it was sent before.
	IfFirst Condition = "first"
)

// The codes of a successful reply to an undo whose handler was not called. They are stored.
const (
	// CodeNotStored means that the command has no effect, and never will.
	CodeNotStored = "nothing_to_undo"
	// CodeNoEvents means that the command has succeeded without an event. The reply to the command itself has it too.
	CodeNoEvents = "no_events"
	// CodeStored means that the command has succeeded. The reply has its result, unless an earlier reply had it.
	CodeStored = "command_stored"
	// CodeUndoneBefore means that an equal undo reverses the command.
	CodeUndoneBefore = "undone_before"
)

// AnswersProbe reports whether the reply to an undo only says what has become of its command; see [Probe].
func (r *Reply) AnswersProbe() bool {
	return r.State == ReplyDone && (r.Code == CodeNotStored || r.Code == CodeNoEvents || r.Code == CodeStored)
}

// ConditionOf returns the condition of an undo that the instance sends again.
func (i *Instance) ConditionOf(undo Command) Condition {
	if s := i.Step(StepOf(i.Steps, undo.Step, Undo, undo.Intent)); s != nil && s.UndoIntent == undo.Intent {
		return s.UndoIf
	}
	return ""
}
