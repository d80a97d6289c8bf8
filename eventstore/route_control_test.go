package eventstore_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

func TestRoutesSkipControlEventsUnlessNamed(t *testing.T) {
	stream, event := eventstore.NewStreamID("daybook_window", "revenue"), eventstore.EventData{Type: "daybook.window"}
	always := func(eventstore.StreamID, eventstore.EventData) bool { return true }
	for _, route := range []eventstore.Route{{}, {Patterns: []string{"#"}}, {Where: always}} {
		if route.Accepts(stream, event) {
			t.Errorf("%+v publishes a control event", route)
		}
		if !route.Accepts(eventstore.NewStreamID("house", "1"), event) {
			t.Errorf("%+v skips an application's event of the same name", route)
		}
	}
	if !(eventstore.Route{Types: []string{event.Type}}).Accepts(stream, event) {
		t.Error("a route skips a control event that is listed in its Types")
	}
}
