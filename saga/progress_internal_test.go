package saga

import (
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A step that an event has ended stores only the event's type, which may look like the text of a reply.
func TestStepStatusFollowsTheListOfItsEvent(t *testing.T) {
	t.Parallel()
	m := &sequence{byName: map[string]*stepPlan{
		"pay": {answers: map[string]answerPlan{"expired": {outcome: refused}, "busy": {outcome: failed}}},
	}}
	for eventType, want := range map[string]Status{"expired": Refused, "busy": Failed} {
		i := &flow.Instance{State: flow.Compensated, Steps: []flow.Step{{Name: "pay", State: flow.Refused, Text: eventType}}}
		if got := m.stepProgress(i, "pay", nil).Status; got != want {
			t.Errorf("after %q: got %s, want %s", eventType, got, want)
		}
	}
}
