package admin

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func TestStoredCausesAreReworded(t *testing.T) {
	for stored, want := range map[string]string{
		"what was kept for it failed 3 times: a bug":              "a buffered input failed 3 times: a bug",
		"undoing failed 1 times, at last: 503":                    "undoing failed once: 503",
		"what was kept for it failed 1 times: a bug":              "a buffered input failed once: a bug",
		"timer remind failed 1 times: a bug":                      "timer remind failed once: a bug",
		"failed (attempts_exhausted): 503":                        "every attempt failed: 503",
		"undoing failed 5 times, at last: costs $1":               "undoing failed 5 times; last error: costs $1",
		"it is undone, and was tried as often as it may be: busy": "the step was undone and has no attempts left: busy",
		"refused: failed 2 times, at last: quoted":                "refused: failed 2 times, at last: quoted",
	} {
		if got := flow.PlainCause(stored); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStepThatFailedRepeatedlyIsNotCalledRefused(t *testing.T) {
	for text, want := range map[string]string{
		"failed 3 times, at last: 503":          "given up: failed 3 times; last error: 503",
		"refused: failed 2 times, at last: 503": "refused: failed 2 times, at last: 503",
	} {
		if got := (internals{}).StateText(StepInfo{State: "refused", Text: text}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFarTimerHasOnlyItsDate(t *testing.T) {
	never := time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	r := inspection{now: time.Now(), timers: []TimerInfo{{Name: "pay", DueAt: never, FreeAt: never, visible: never}}}
	if got, want := r.nextTimer(Explanation{}), "; next, at 9999-01-01T00:00:00Z, timer pay"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
