// Package replaycheck finds code whose live state would differ from a replay. The test kits and Apps on a development
// database use it.
//
// A function that may only read a state is checked by a [Guard], which calls nothing. A fold is checked by [Verify], which
// replays its events from the zero state. Neither copies a state, because a copy would lose the identity of its pointers.
package replaycheck

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/base/finding"
)

// The codes of the findings.
const (
	codeImpure  = "fold-not-pure"
	codePointer = "evolve-matches-pointer"
)

// Subject names the code that is checked.
type Subject struct {
	Kind string // such as "aggregate"
	Name string
}

func (s Subject) String() string { return fmt.Sprintf("%s %q", s.Kind, s.Name) }

// Fault is a mistake that a check has found. Its Finding has no values or map keys, and may be logged.
type Fault struct {
	Finding finding.Finding
	diff    string
}

// Explain returns the message for a test, which shows values.
func (f Fault) Explain() string {
	return fmt.Sprintf("%s: %s %s", f.Finding.Cause, f.Finding.Remedy, f.diff)
}

func newFault(code string, s Subject, cause, remedy, diff string) *Fault {
	return &Fault{finding.Finding{Code: code, Subject: s.Name, Cause: s.String() + ": " + cause, Remedy: remedy}, diff}
}

// Guard detects a change to a state that may only be read.
type Guard struct {
	subject Subject
	state   any
	before  Image
}

// NewGuard records the state, and everything that it refers to.
func NewGuard(subject Subject, state any) *Guard { return &Guard{subject, state, Capture(state)} }

// Changed returns a fault if the state has changed, and blames culprit, such as "a decision".
func (g *Guard) Changed(culprit string) *Fault {
	d := compare(g.before, Capture(g.state))
	if len(d) == 0 {
		return nil
	}
	return newFault("", g.subject, // only the test kits use a Guard, so it has no finding
		fmt.Sprintf("%s changes %s in place, which a replay of the events does not", culprit, d.field()),
		"change the state only in Evolve or a fold, and elsewhere work on a copy, as from maps.Clone or slices.Clone",
		d.show("before", "after"))
}
