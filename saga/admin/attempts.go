package admin

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// AttemptCount counts the attempts of a step or of its compensation. It is zero unless one is known to have failed.
// An attempt whose process crashed is not counted.
type AttemptCount struct {
	Total  int `json:"total"` // the failed attempts, and the one that succeeded
	Failed int `json:"failed"`
}

// String returns a text such as "4 attempts, 3 failed", or "" for the zero value.
func (c AttemptCount) String() string {
	switch c.Failed {
	case 0:
		return ""
	case c.Total:
		return formatCount(c.Failed, "failed attempt")
	}
	return fmt.Sprintf("%d attempts, %d failed", c.Total, c.Failed)
}

// countAttempts counts the attempts of a step in the direction Do or Undo.
func (r *inspection) countAttempts(s flow.Step, d flow.Direction) AttemptCount {
	c := r.latestCommand(s.Name, d)
	failed := flow.UncountedFailures(r.progress.Extra, s.Name, d)
	switch {
	case c.RepliedAt.IsZero():
		failed += c.storedFailures
	case c.Where == flow.WhereDone, c.Where == flow.WhereRefused: // the reply may be buffered, or an older release has handled it
		failed = max(failed, c.storedFailures)
	}
	failed += s.CountedFailures(d)
	if failed > 0 && hasSucceeded(s, d, c) {
		return AttemptCount{Total: failed + 1, Failed: failed}
	}
	return AttemptCount{Total: failed, Failed: failed}
}

// latestCommand returns the zero value if the inspection has read no such command.
func (r *inspection) latestCommand(step string, d flow.Direction) CommandInfo {
	for n := range slices.Backward(r.commands) {
		if c := &r.commands[n]; c.Step == step && (c.Direction == string(flow.Undo)) == (d == flow.Undo) {
			return *c
		}
	}
	return CommandInfo{}
}

// hasSucceeded reports whether the last attempt of a step's latest command has succeeded.
func hasSucceeded(s flow.Step, d flow.Direction, latest CommandInfo) bool {
	switch {
	case d == flow.Undo:
		return latest.Where == flow.WhereDone
	case s.State == flow.Done:
		return latest.Where == flow.WhereDone || !s.Marked && !latest.ended() // an event can precede the reply
	case s.State == flow.RetryLater, s.State == flow.Refused: // an event can fail a command that was executed
		return false
	}
	return latest.Where == flow.WhereDone
}
