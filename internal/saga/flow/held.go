package flow

import "fmt"

// HeldKind is the kind of the row in the table sagas that stands for a held event. It is stored.
const HeldKind = "held"

// HoldCause says why a saga holds an event for an operator.
type HoldCause int

// The causes for which an event is held.
const (
	KeyTaken      HoldCause = iota + 1 // a start event found a run of its key
	DelayedTaken                       // another delayed command had its key
	TargetMissing                      // its delayed command has neither a key nor a target
	CancelUnread                       // it asks to cancel an instance whose version lacks that CancelOn
)

// KeyTakenCause returns the cause for which a start event of m is held if its key is taken.
func KeyTakenCause(m Machine) HoldCause {
	if m.Kind() == "after" {
		return DelayedTaken
	}
	return KeyTaken
}

// Explain says why an event is held, and what an operator and the program can do. key is that of the instance concerned.
func (c HoldCause) Explain(eventType, key string) string {
	switch c {
	case KeyTaken:
		return fmt.Sprintf("the start event %s is held, because instance %.100q was running: retry starts it once that has ended, and cancel drops it; "+
			"saga.StartOnEach starts each such event, and .KeepFirst() on the start ignores it", eventType, key)
	case DelayedTaken:
		return fmt.Sprintf("the delayed command of %s is held, because another one had the key %.100q: retry starts it once that has ended, and cancel drops it; "+
			"saga.KeyedBy gives each command a key of its own, and saga.KeepFirst() ignores the second", eventType, key)
	case TargetMissing:
		return fmt.Sprintf("the delayed command of %s is held, because saga.When returned no target: return a target or pass saga.KeyedBy, "+
			"and then retry; cancel drops it, and a trigger that returns the zero command skips its event", eventType)
	}
	return fmt.Sprintf("the request %s is held, because the version of instance %.100q lacks that CancelOn: "+
		"retry cancels that instance as an operator does, and cancel drops the request", eventType, key)
}

// Question is a place in a definition whose default had another meaning in release 0.7. A saga that was installed by that
// release, or by an earlier one, must declare its meaning there.
type Question struct {
	Case   string // what the definition leaves open
	Remedy string // the lines that declare it
	// OfStart is set if the place matters only in the newest version, which starts the instances.
	OfStart bool
	// IfDropped is set if the program has chosen its keys, so that the place matters only if the saga has dropped a start.
	IfDropped bool
}
