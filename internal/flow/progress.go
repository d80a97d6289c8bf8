package flow

import (
	"fmt"
	"regexp"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/safetext"
)

// MaxKey limits the bytes of an instance key, which is part of timer names and indexes.
const MaxKey = 400

// CheckKey validates an instance key.
func CheckKey(key string) error {
	var reason string
	switch {
	case key == "":
		reason = "is empty"
	case len(key) > MaxKey:
		reason = fmt.Sprintf("has %d bytes, more than %d", len(key), MaxKey)
	case !safetext.Valid(key):
		reason = "is not text that the database stores"
	default:
		return nil
	}
	return &eventstore.InvalidError{
		Field: "key of a saga", Value: fmt.Sprintf("%.80q", key), Reason: reason, Remedy: "let the key be the id of what the saga is about",
	}
}

// Instant returns t with the precision of the database.
func Instant(t time.Time) time.Time { return t.UTC().Truncate(time.Microsecond) }

// NameForm matches valid saga names.
var NameForm = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

// Suffixes that turn a step name into the name of a timer. They are stored.
const (
	RetryTimer = "/retry"
	UndoTimer  = "/undo"
)

// NoCancelExtra is set in Instance.Extra while the instance cannot be cancelled, so that Explain does not suggest it.
const NoCancelExtra = "onward:"

// Progress is the stored JSON form of an instance's steps.
type Progress struct {
	Steps []Step            `json:"steps"`
	Extra map[string]string `json:"extra,omitempty"`
	Plan  []string          `json:"plan,omitempty"` // all step names in order, for readers without the definition
	// Cause is stored here, not in a column, so that it cannot go stale: releases that do not know the field drop it
	// whenever they replace or clear a cause.
	Cause Cause `json:"cause,omitzero"`
}

// WaitingSince returns since when an instance has waited for an answer without a deadline, and since when for a retry.
// Both are stored in indexed columns, so that listing finds stalled instances without reading their progress.
func WaitingSince(m Machine, i *Instance) (answer, retry *time.Time) {
	if i.State.Over() {
		return nil, nil
	}
	first := func(at *time.Time, s *Step) *time.Time {
		since := s.SentAt
		if since.IsZero() { // an answer that came before its step has failed it
			since = s.BeganAt
		}
		if since.IsZero() {
			since = i.StartedAt
		}
		if at == nil || since.Before(*at) {
			return &since
		}
		return at
	}
	for n := range i.Steps {
		switch s := &i.Steps[n]; s.State {
		case Waiting, Undoing:
			if (s.Intent > 0 || s.UndoIntent > 0) && (m == nil || !m.HasDeadline(s)) {
				answer = first(answer, s)
			}
		case RetryLater, UndoLater:
			retry = first(retry, s)
		}
	}
	return answer, retry
}
