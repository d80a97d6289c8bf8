package sagatest

import (
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// ThenCause checks why the instance is compensating or compensated. That is the Cause which daybook.AwaitSaga returns.
func (s *Scenario) ThenCause(want saga.Cause) *Scenario {
	s.t.Helper()
	s.requireInstance("ThenCause")
	b := flow.BlameOf(s.instance.State, s.instance.Extra)
	if b.Outcome == "" {
		s.fatalf("ThenCause: the saga is %s, and does not compensate", s.instance.State)
	}
	got := saga.Cause{Kind: saga.CauseKind(b.Outcome), Code: b.Code}
	if got.Step, got.Child, got.Item = b.Place(flow.NestingOf(s.instance.Extra)); got != want {
		s.fatalf("ThenCause: got %+v, want %+v", got, want)
	}
	return s
}
