package saga

import (
	"strconv"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// These names are stored.
const (
	// streamExtra is the entry of Instance.Extra that holds the digest of the stream that started a flow.
	streamExtra = "stream"
	// causedExtra plus an event type is set in Instance.Extra once the flow's own command has caused such an event in that stream.
	causedExtra = "caused:"
	// afterEndExtra is the entry of Instance.Extra that counts the keyed events which the history of an ended flow notes.
	afterEndExtra = "after end"
	// unmatchedStep plus an event type names the step at which a flow is stuck after it has missed such an event.
	unmatchedStep = "unmatched_"
)

// streamDigest identifies an event's stream without storing its ID.
func streamDigest(e *eventstore.RecordedEvent) string {
	return uuid.NewSHA1(uuid.Nil, []byte(e.ShortStream().String())).String()
}

// Watches implements [flow.StreamWatcher].
func (m *flowMachine) Watches(eventType string) bool {
	_, starts := m.starts[eventType]
	return !starts && len(m.byCause[eventType]) > 0 && len(m.byKey[eventType]) == 0
}

// StartedIn implements [flow.StreamWatcher].
func (m *flowMachine) StartedIn(i *flow.Instance, e *eventstore.RecordedEvent) bool {
	return i.Extra[streamExtra] == streamDigest(e)
}

// KeyedStartTypes implements [flow.StreamWatcher].
func (m *flowMachine) KeyedStartTypes() (types []string) {
	for _, eventType := range m.types {
		if m.starts[eventType].key != nil {
			types = append(types, eventType)
		}
	}
	return types
}

// onUnmatched reports an event of the starting stream that has only a React, and that no command of the instance caused.
// If the instance's commands are known to cause such events there, the React is for those, and the event is only noted.
func (fx *Effects) onUnmatched(eventType string) {
	text := eventType + " is in the stream that started the instance, but none of its commands caused it, so React does not receive it"
	if fx.i.Extra[causedExtra+eventType] != "" {
		fx.ignore("", text)
		return
	}
	fx.fx.Unmatched = text + ": declare it with ReactKey"
	fx.report(unmatchedStep+eventType, fx.fx.Unmatched+"; answer this step with the event to deliver it now, or without one to drop it")
}

// maxAfterEnd limits [afterEndExtra], because the events of a busy key go on for as long as the instance is retained.
const maxAfterEnd = 10

// ignoreAfterEnd handles a keyed event that reaches a flow which has ended.
func (fx *Effects) ignoreAfterEnd(eventType string) {
	noted, _ := strconv.Atoi(fx.i.Extra[afterEndExtra])
	if noted >= maxAfterEnd {
		fx.fx.Ignored++
		return
	}
	fx.i.Extra[afterEndExtra] = strconv.Itoa(noted + 1)
	fx.ignore("", eventType+", after the instance had ended")
}
