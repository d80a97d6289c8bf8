package flow

// ReplacesUndo reports whether the step's next undo is pending because an answer has arrived late, and not because the
// previous undo has failed.
func (s *Step) ReplacesUndo() bool { return s.State == UndoLater && s.UndoAttempts == 0 }
