package flow

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// MaxKey is the maximum size of an instance key in bytes. The key is part of timer names and indexes.
const MaxKey = 400

// CheckKey validates an instance key. The error's text groups dead letters, so its wording is fixed.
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

// Instant returns t in UTC, truncated to the database's precision.
func Instant(t time.Time) time.Time { return t.UTC().Truncate(time.Microsecond) }

// NamePattern matches valid saga names.
var NamePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

// Suffixes that turn a step name into the name of a timer. They are stored.
const (
	RetryTimer = "/retry"
	UndoTimer  = "/undo"
)

// NoCancelExtra is set in Instance.Extra while the instance cannot be cancelled, so that Explain does not suggest it.
const NoCancelExtra = "onward:"

// OpenPivotExtra is the entry of Instance.Extra that names the pivot while its unknown outcome prevents a cancellation.
// Explain then knows that an operator can still refuse that step. It is stored.
const OpenPivotExtra = "pivot:"

// PivotFinder is a [Machine] whose instances may have a pivot.
type PivotFinder interface {
	// OpenPivot returns the name of the pivot if only its unknown outcome prevents a cancellation, and otherwise "".
	OpenPivot(i *Instance) string
}

// EndingExtra is the entry of Instance.Extra that holds the state in which a reopened flow had ended. It is stored.
const EndingExtra = "ending"

// LateStep plus the name of a step names the step at which an instance is stuck after a late success that it cannot
// resolve. Such a step has no command. It is stored.
const LateStep = "late_"

// The stored names of a cancellation by an event.
const (
	// CancelExtra is set in Instance.Extra while the answer to a request depends on the pivot. It holds the event's type.
	CancelExtra = "cancel:"
	// CancelEntry is the kind of the request's entry in the history.
	CancelEntry = "cancel"
	// CancelRefusedStep is the step of the final command that says "too late". No declared step has an underscore.
	CancelRefusedStep = "cancel_refused"
)

// EarlyExtra and the name of a step are the key in [Instance.Extra] of an answer that arrived before the step started.
// Its value is JSON, with the event's payload in the field data.
const EarlyExtra = "early:"

// Progress is the stored JSON form of an instance's steps.
type Progress struct {
	Steps []Step            `json:"steps"`
	Extra map[string]string `json:"extra,omitempty"`
	Plan  []string          `json:"plan,omitempty"` // all step names in order, for readers without the definition
	// Cause is stored here rather than in a column so that it cannot go stale. Releases that do not know the field drop
	// it whenever they replace or clear a cause.
	Cause Cause `json:"cause,omitzero"`
}

// WaitingSince returns when an instance started waiting for an answer without a deadline, and when a step that is
// being retried first failed. Each is nil if there is no such wait. Both are stored in indexed columns, so that a listing can find stalled instances
// without reading their progress. For an instance that has ended, answer is set while it has open commands.
func WaitingSince(m Machine, i *Instance) (answer, retry *time.Time) {
	earliest := func(at *time.Time, s *Step) *time.Time {
		since := cmp.Or(s.SentAt, s.BeganAt, i.StartedAt) // an early answer can fail the step before its command is sent
		if at == nil || since.Before(*at) {
			return &since
		}
		return at
	}
	for n := range i.Steps {
		s := &i.Steps[n]
		if i.State.Over() {
			if s.OpenAfterEnd() {
				answer = earliest(answer, s)
			}
			continue
		}
		switch s.State {
		case Waiting, Undoing:
			if (s.Intent > 0 || s.UndoIntent > 0) && (m == nil || !m.HasDeadline(s)) {
				answer = earliest(answer, s)
			}
		case RetryLater, UndoLater:
			retry = earliest(retry, s)
		}
		if f := s.Failure(s.SentAt); f.Attempts > 0 && !f.Since.IsZero() && (retry == nil || f.Since.Before(*retry)) {
			retry = &f.Since
		}
	}
	return answer, retry
}

// OpenAfterEnd reports whether a step of an instance that has ended awaits the result of a command.
func (s *Step) OpenAfterEnd() bool {
	return s.State == Undoing || s.State == Waiting && (s.Outlives || IsFinalStep(s.Name))
}

// OpenAfterEndSQL is true for a row s of the table sagas that has ended with a command whose result it has yet to
// process. It checks the commands too, because releases that ignore such a result leave waits_since set.
const OpenAfterEndSQL = `(s.waits_since IS NOT NULL AND (s.held > 0 OR (
  SELECT true FROM {schema}.saga_commands o
   WHERE o.saga = s.saga AND o.key = s.key AND o.run = s.run AND o.state = 'sent' AND NOT o.closed LIMIT 1) IS NOT NULL))`

// CanRetryInFlow reports whether an operator can retry a step of a flow. A command that its handler has refused would
// get the same refusal, because it keeps its ID.
func (s *Step) CanRetryInFlow() bool {
	switch s.State {
	case Waiting, RetryLater, Undoing, UndoLater:
		return true
	case Refused, UndoFailed:
		return s.Call || !IsRefusal(s.Text)
	}
	return false
}

// Failure describes the failed attempts of a step that is being retried.
type Failure struct {
	Attempts int
	Since    time.Time // the first failure
	Undo     bool
}

// answerGrace is how long an executed attempt may wait for its answer before the earlier failures stop counting.
const answerGrace = time.Minute

// Failure returns the zero value unless the step has failed, and its next attempt is pending or under way.
func (s Step) Failure(now time.Time) Failure {
	switch {
	case s.State == UndoLater, s.State == Undoing && s.UndoAttempts > 0:
		return Failure{s.UndoAttempts, cmp.Or(s.UndoFailedAt, s.SentAt), true}
	case s.State == Waiting && s.Carried && now.Sub(s.SentAt) > answerGrace:
	case s.State == RetryLater, s.Attempts > 0 && (s.State == Waiting || s.State == Undoing && s.Again):
		return Failure{s.Attempts, cmp.Or(s.FailedAt, s.BeganAt), false}
	}
	return Failure{}
}

// DateFailures records the time of each step's first failure, after a reaction. If several attempts are counted at once,
// the dispatcher or an older release made them, and the first one dates the failure.
func (i *Instance) DateFailures(now time.Time) {
	date := func(at time.Time, attempts int, firstAttempt time.Time) time.Time {
		switch attempts {
		case 0:
			return time.Time{}
		case 1:
			return cmp.Or(at, Instant(now))
		}
		return cmp.Or(at, firstAttempt)
	}
	for n := range i.Steps {
		s := &i.Steps[n]
		s.FailedAt, s.UndoFailedAt = date(s.FailedAt, s.Attempts, s.BeganAt), date(s.UndoFailedAt, s.UndoAttempts, s.SentAt)
	}
}

// IsFinalStep reports whether name is one of the step names that are reserved for the final commands.
func IsFinalStep(name string) bool {
	return name == string(Completed) || name == string(Compensated) || name == CancelRefusedStep
}
