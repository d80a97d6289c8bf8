package flow

import "strconv"

// failuresKey is the key in [Instance.Extra] that counts the failed attempts which a step's retry policy does not: those
// that a dispatcher has repeated by itself, and those before an operator's retry. Older releases keep an entry of Extra
// that they do not know, but would drop a field of Step.
func failuresKey(step string, d Direction) string {
	if d == Undo {
		return "undo failures:" + step
	}
	return "failures:" + step
}

// UncountedFailures returns the failed attempts of a step, or of its undo, beyond [Step.CountedFailures].
func UncountedFailures(extra map[string]string, step string, d Direction) int {
	n, _ := strconv.Atoi(extra[failuresKey(step, d)])
	return n
}

// CountedFailures returns the failed attempts that count for the retry policy of a step, or of its undo.
func (s *Step) CountedFailures(d Direction) int {
	if d == Undo {
		return s.UndoAttempts
	}
	return s.Attempts
}

// AddFailures adds n to the [UncountedFailures] of a step, if n is positive.
func (i *Instance) AddFailures(step string, d Direction, n int) {
	if n > 0 {
		i.Extra[failuresKey(step, d)] = strconv.Itoa(UncountedFailures(i.Extra, step, d) + n)
	}
}

// ForgetFailures resets the [UncountedFailures] of a step.
func (i *Instance) ForgetFailures(step string, d Direction) { delete(i.Extra, failuresKey(step, d)) }
