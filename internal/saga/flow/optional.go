package flow

import (
	"slices"
	"strings"
)

// The entries of Instance.Extra for optional steps. They are stored. They are not fields of [Step], because a release
// that does not know a field drops it.
const (
	// OptionalExtra has the names of the definition's optional steps, separated by spaces. It is absent if there are none.
	OptionalExtra = "optional:"
	// leftOutExtra plus the name of a step or item marks it as left out. The value is missedDeadline, or refusedWith and
	// the refusal's code.
	leftOutExtra   = "left out:"
	missedDeadline = "deadline"
	refusedWith    = "refused:"
)

// LeftOutEntry is the kind of the history entry of a step that is left out.
const LeftOutEntry = "left out"

// Omission says why a process has left out an optional step or item.
type Omission struct {
	TimedOut bool   // otherwise it was refused
	Code     string // of the refusal; empty for a Refused event
}

// LeaveOut marks a step or item as left out. That is final, although its state still follows its undos.
func (i *Instance) LeaveOut(step string, why Omission) {
	value := refusedWith + why.Code
	if why.TimedOut {
		value = missedDeadline
	}
	i.Extra[leftOutExtra+step] = value
}

// LeftOut reports whether the map Instance.Extra marks a step or item as left out, and why.
func LeftOut(extra map[string]string, step string) (Omission, bool) {
	if extra[OptionalExtra] == "" {
		return Omission{}, false
	}
	value, ok := extra[leftOutExtra+step]
	if value == missedDeadline {
		return Omission{TimedOut: true}, true
	}
	return Omission{Code: strings.TrimPrefix(value, refusedWith)}, ok
}

// IsOptional reports whether a step or item was optional when the instance with this map Instance.Extra began.
func IsOptional(extra map[string]string, name string) bool {
	step, _ := SplitItem(name)
	return slices.Contains(strings.Fields(extra[OptionalExtra]), step)
}
