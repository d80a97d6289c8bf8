package flow

import (
	"testing"
	"time"
)

func TestRetriedStepKeepsTimeOfFirstFailure(t *testing.T) {
	at := func(minute int64) time.Time { return time.Unix(minute*60, 0).UTC() }
	i := &Instance{State: Running, Steps: []Step{{Name: "pay", BeganAt: at(1)}}}
	s := &i.Steps[0]
	for n, c := range []struct {
		state           StepState
		attempts, undos int
		want            time.Time
	}{
		{Waiting, 0, 0, time.Time{}},
		{RetryLater, 1, 0, at(2)},
		{Waiting, 1, 0, at(2)},
		{RetryLater, 2, 0, at(2)},
		{Done, 2, 0, time.Time{}},
		{Undoing, 2, 0, time.Time{}},
		{UndoLater, 2, 1, at(7)},
		{Undoing, 2, 1, at(7)},
	} {
		s.State, s.Attempts, s.UndoAttempts, s.SentAt = c.state, c.attempts, c.undos, at(int64(n+1))
		i.DateFailures(s.SentAt)
		var got time.Time
		if _, since := WaitingSince(nil, i); since != nil {
			got = *since
		}
		if !got.Equal(c.want) {
			t.Errorf("reaction %d: failing since %v, want %v", n+1, got, c.want)
		}
	}
}

// An erasure replaces a text such as "failed (permanent): ..." as a whole. If that passed for a refusal, a retry would
// give a call with an unknown outcome a new key.
func TestErasedFailureIsNoRefusal(t *testing.T) {
	for text, refused := range map[string]bool{
		"refused": true, "refused (declined): no funds": true, "refused: [erased]": true,
		"failed (permanent): timeout": false, "failed: [erased]": false, "[erased]": false,
	} {
		s := Step{State: Refused, Text: text}
		if IsRefusal(text) != refused || s.CanRetryInFlow() == refused {
			t.Errorf("%q: IsRefusal is %t and CanRetryInFlow %t", text, IsRefusal(text), s.CanRetryInFlow())
		}
	}
}

func TestRefusalOfKeepsTheWholeCode(t *testing.T) {
	for text, want := range map[string][2]string{
		"refused (declined): no funds (51): retry": {"declined", "no funds (51): retry"},
		"refused (limit(day)): reached":            {"limit(day)", "reached"},
		"refused (limit(day))":                     {"limit(day)", ""},
		"refused (a) b): c":                        {"a) b", "c"},
		"refused (decl":                            {"decl", ""},
	} {
		if state, code, reason := RefusalOf(text); state != ReplyRefused || [2]string{code, reason} != want {
			t.Errorf("%q: got %s, %q and %q; want %q", text, state, code, reason, want)
		}
	}
}
