package flow

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

// Prefixes of keys in the map Instance.Extra. They are stored, and must not change.
const (
	// StuckExtra plus a step name marks a stuck step. The value is the reason code, a newline and a description.
	StuckExtra = "stuck:"
	// failedTimerExtra plus a timer name marks a timer that has used up its attempts. The value describes the failure.
	failedTimerExtra = "standing:"
)

// The times after which readers count a wait as a problem.
const (
	// OverdueAfter is how long a step without a deadline may wait for its answer.
	OverdueAfter = time.Hour
	// StalledAfter is how long work that is due may wait for a process.
	StalledAfter = 30 * time.Second
)

// MakesStuck reports whether a problem with this reason code makes an instance stuck. A pause is a state of its own.
func MakesStuck(reason string) bool { return reason != Retrying && reason != Paused }

// IsStall reports whether a problem with this reason code is one of a process, and ends when that process works again.
func IsStall(reason string) bool { return reason == OutboxBlocked || reason == TimerOverdue }

// Cause identifies the input that made an instance stuck. It is zero if the instance is stuck at a step.
type Cause struct {
	Code    string `json:"code"`
	Timer   string `json:"timer,omitempty"`
	State   bool   `json:"state,omitempty"`   // the input fails with [ErrState]
	Steps   bool   `json:"steps,omitempty"`   // the definition no longer has the steps that the instance has begun
	Earlier bool   `json:"earlier,omitempty"` // the input is held with [ErrEarlier]
}

// ErrState marks a stored state that this code cannot read, or might misread.
var ErrState = errors.New("cannot read the state")

// Cause codes. They are stored.
const (
	InputFailed = "input_failed" // the first buffered input fails
	TimerFailed = "timer_failed" // a timer has used up its attempts
)

// Failure returns the stuck state for an input that keeps failing.
func (c Cause) Failure(attempts int, err error, now time.Time) Stuck {
	if c.Earlier {
		return Stuck{Reason: DeadLetter, Text: retry.StorableText(err.Error()), Since: now, Cause: c}
	}
	subject := legacyInputName
	if c.Code == TimerFailed {
		subject = "timer " + c.Timer
	}
	return Stuck{Reason: DeadLetter, Text: retry.StorableText(fmt.Sprintf("%s failed %d times: %v", subject, attempts, err)), Since: now, Cause: c}
}

// legacyInputName is the term for "the buffered input" in stored texts.
const legacyInputName = "what was kept for it"

// legacyCause parses the text that [Cause.Failure] returns, and captures the name of a timer.
var legacyCause = regexp.MustCompile(`(?s)^(?:` + legacyInputName + ` failed|timer (.+?) failed \d+ times: )`)

// CauseOf returns the cause of a stuck instance. For rows that have no cause code it parses the stuck text, which no
// other code may do.
func CauseOf(s Stuck, progress []byte) Cause {
	if s.Reason != DeadLetter || s.Step != "" {
		return Cause{}
	}
	var p Progress
	if json.Unmarshal(progress, &p) == nil && p.Cause.Code != "" {
		return p.Cause
	}
	switch match := legacyCause.FindStringSubmatch(s.Text); {
	case match == nil:
		return Cause{}
	case match[1] == "":
		return Cause{Code: InputFailed}
	default:
		return Cause{Code: TimerFailed, Timer: match[1]}
	}
}

// WithCause returns the stored progress with a new cause. If previous names a failed timer, that timer stays recorded.
// Progress that cannot be decoded is returned unchanged.
func WithCause(progress []byte, previous Stuck, cause Cause) []byte {
	p := Progress{Extra: map[string]string{}}
	if json.Unmarshal(progress, &p) != nil {
		return progress
	}
	previous.recordTimer(p.Extra)
	p.Cause = cause
	if changed, err := json.Marshal(p); err == nil {
		return changed
	}
	return progress
}

func (s Stuck) recordTimer(extra map[string]string) {
	if s.Cause.Code == TimerFailed {
		extra[failedTimerExtra+s.Cause.Timer] = s.Text
	}
}

// UpdateStuck recomputes i.Stuck after a reaction. A failed timer keeps the instance stuck until it fires, is set again
// or is cancelled, or until an operator retries.
func (i *Instance) UpdateStuck(in Input, fx Effects) {
	i.Stuck.recordTimer(i.Extra)
	all := fx.CancelAll || in.Action != nil && in.Action.Name == ActionRetry
	maps.DeleteFunc(i.Extra, func(key, _ string) bool {
		timer, failed := strings.CutPrefix(key, failedTimerExtra)
		set := func(t Timer) bool { return t.Name == timer }
		return failed && (all || timer == in.Timer || slices.Contains(fx.Cancel, timer) || slices.ContainsFunc(fx.Timers, set))
	})
	if s := i.firstStuck(Instant(in.Now)); s.Reason != i.Stuck.Reason || s.Step != i.Stuck.Step || s.Text != i.Stuck.Text {
		i.Stuck = s
	}
}

// StuckAt reports whether the map Instance.Extra marks a step as stuck, and why. The map has no time, so the caller
// supplies it.
func StuckAt(extra map[string]string, step string, since time.Time) (Stuck, bool) {
	stored, ok := extra[StuckExtra+step]
	reason, text, _ := strings.Cut(stored, "\n")
	return Stuck{Reason: reason, Step: step, Text: text, Since: since}, ok
}

// firstStuck returns the first stuck step, or else the first failed timer.
func (i *Instance) firstStuck(now time.Time) Stuck {
	for _, step := range i.Steps {
		if stuck, ok := StuckAt(i.Extra, step.Name, now); ok {
			return stuck
		}
	}
	for _, key := range slices.Sorted(maps.Keys(i.Extra)) {
		if timer, ok := strings.CutPrefix(key, failedTimerExtra); ok {
			return Stuck{Reason: DeadLetter, Text: i.Extra[key], Since: now, Cause: Cause{Code: TimerFailed, Timer: timer}}
		}
	}
	if i.Stuck.Reason == HandlerMissing { // the runtime clears it
		return i.Stuck
	}
	return Stuck{}
}

// ActionCommand, followed by a verb, starts the command line with which an operator acts on an instance.
const ActionCommand = "daybook saga "

// ActionsIn returns the verbs of the command lines that start with [ActionCommand].
func ActionsIn(commands []string) (verbs []string) {
	for _, command := range commands {
		if rest, ok := strings.CutPrefix(command, ActionCommand); ok {
			verb, _, _ := strings.Cut(rest, " ")
			verbs = append(verbs, verb)
		}
	}
	return verbs
}
