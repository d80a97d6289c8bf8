package eventstore_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

func TestRouteValidate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		route eventstore.Route
		field string // empty: valid
	}{
		"minimal":            {eventstore.Route{Topic: "t"}, ""},
		"longest":            {eventstore.Route{Topic: strings.Repeat("x", 200)}, ""},
		"full":               {eventstore.Route{Topic: "büro events", Categories: []string{"order"}, Types: []string{"order.placed"}}, ""},
		"no topic":           {eventstore.Route{}, "Route.Topic"},
		"long topic":         {eventstore.Route{Topic: strings.Repeat("x", 201)}, "Route.Topic"},
		"control character":  {eventstore.Route{Topic: "a\nb"}, "Route.Topic"},
		"zero byte":          {eventstore.Route{Topic: "a\x00b"}, "Route.Topic"},
		"bad UTF-8":          {eventstore.Route{Topic: "a\xff"}, "Route.Topic"},
		"empty category":     {eventstore.Route{Topic: "t", Categories: []string{"a", ""}}, "Route.Categories[1]"},
		"category with dash": {eventstore.Route{Topic: "t", Categories: []string{"a-b"}}, "Route.Categories[0]"},
		"category bad UTF-8": {eventstore.Route{Topic: "t", Categories: []string{"\xff"}}, "Route.Categories[0]"},
		"empty type":         {eventstore.Route{Topic: "t", Types: []string{""}}, "Route.Types[0]"},
		"long type":          {eventstore.Route{Topic: "t", Types: []string{"a", strings.Repeat("x", 129)}}, "Route.Types[1]"},
	} {
		err := c.route.Validate()
		wantInvalidField(t, name, err, c.field)
	}
	wantInvalidField(t, "two topics", protocol.ValidateRoutes([]eventstore.Route{{Topic: "a"}, {Topic: "b"}}), "")
	wantInvalidField(t, "one topic twice", protocol.ValidateRoutes([]eventstore.Route{{Topic: "a"}, {Topic: "b"}, {Topic: "a"}}), "Route.Topic")
	wantInvalidField(t, "a bad route", protocol.ValidateRoutes([]eventstore.Route{{Topic: "a"}, {}}), "Route.Topic")
}

func wantInvalidField(t *testing.T, name string, err error, field string) {
	t.Helper()
	if field == "" {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		return
	}
	var invalid *eventstore.InvalidError
	if !errors.As(err, &invalid) || invalid.Field != field || invalid.Remedy == "" {
		t.Errorf("%s: got %v, want an InvalidError for %s", name, err, field)
	}
}

func TestRouteAccepts(t *testing.T) {
	t.Parallel()
	order := eventstore.NewStreamID("order", "1")
	placed := eventstore.EventData{Type: "order.placed", Data: []byte("x")}
	for name, c := range map[string]struct {
		route eventstore.Route
		want  bool
	}{
		"everything":         {eventstore.Route{}, true},
		"category":           {eventstore.Route{Categories: []string{"bill", "order"}}, true},
		"other category":     {eventstore.Route{Categories: []string{"bill"}}, false},
		"type":               {eventstore.Route{Types: []string{"order.placed"}}, true},
		"other type":         {eventstore.Route{Types: []string{"order"}}, false},
		"type, not category": {eventstore.Route{Types: []string{"order.placed"}, Categories: []string{"bill"}}, false},
		"content": {eventstore.Route{Where: func(s eventstore.StreamID, e eventstore.EventData) bool {
			return s == order && string(e.Data) == "x"
		}}, true},
		"other content":             {eventstore.Route{Where: func(eventstore.StreamID, eventstore.EventData) bool { return false }}, false},
		"content, but not the type": {eventstore.Route{Types: []string{"a"}, Where: func(eventstore.StreamID, eventstore.EventData) bool { return true }}, false},
	} {
		if got := c.route.Accepts(order, placed); got != c.want {
			t.Errorf("%s: Accepts = %v, want %v", name, got, c.want)
		}
	}
}

func TestRouteMessage(t *testing.T) {
	t.Parallel()
	order := eventstore.NewStreamID("order", "1")
	event := eventstore.EventData{
		ID: uuid.MustParse("0193e2f1-0000-7000-8000-000000000001"), Type: "order.placed", SchemaVersion: 3, ContentType: "application/msgpack",
		Data: []byte("x"), Metadata: eventstore.Metadata{Tenant: "acme", Actor: "ann", Headers: map[string]string{"a": "1", "b": "2"}},
	}
	route := eventstore.Route{Topic: "public"}
	if got, err := route.Message(order, event); err != nil || !cmp.Equal(got, event) {
		t.Errorf("without Map: got %+v, %v, want the event", got, err)
	}
	route.Map = func(s eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{
			Type: "public.order", Data: append([]byte(s.ID+":"), e.Data...),
			Metadata: eventstore.Metadata{Actor: "system", Headers: map[string]string{"b": "3"}},
		}, nil
	}
	got, err := route.Message(order, event)
	want := eventstore.EventData{
		ID: uuid.NewSHA1(event.ID, []byte("public")), Type: "public.order", SchemaVersion: 1, ContentType: "application/octet-stream", Data: []byte("1:x"),
		Metadata: eventstore.Metadata{Tenant: "acme", Actor: "system", Headers: map[string]string{"a": "1", "b": "3"}},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	again, err := route.Message(order, event)
	if err != nil || again.ID != got.ID || got.ID.Version() != 5 {
		t.Errorf("got IDs %s and %s, %v, want the same version 5 UUID", got.ID, again.ID, err)
	}
	other := route
	other.Topic = "internal"
	if m, err := other.Message(order, event); err != nil || m.ID == got.ID {
		t.Errorf("want different message IDs on different topics (error: %v)", err)
	}
	own := uuid.New()
	route.Map = func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		e.ID = own
		return e, nil
	}
	if m, err := route.Message(order, event); err != nil || m.ID != own || m.SchemaVersion != 3 {
		t.Errorf("got %+v, %v, want the ID and schema version that Map set", m, err)
	}
	cause := errors.New("cannot")
	route.Map = func(eventstore.StreamID, eventstore.EventData) (eventstore.EventData, error) { return event, cause }
	if _, err := route.Message(order, event); !errors.Is(err, cause) {
		t.Errorf("got %v, want the error of Map", err)
	}
	route.Map = func(eventstore.StreamID, eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{}, nil
	}
	_, err = route.Message(order, event)
	wantInvalidField(t, "a message without type", err, "Type")
}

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
