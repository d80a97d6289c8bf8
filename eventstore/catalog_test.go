package eventstore_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
)

type accountEvent interface{ accountEvent() }

type accountOpened struct{ Owner string }
type accountDeposited struct{ Cents int64 }
type accountClosed struct{}
type foreignEvent struct{ Name string }

func (accountOpened) accountEvent()    {}
func (accountDeposited) accountEvent() {}
func (accountClosed) accountEvent()    {}

func accountCatalog() *eventstore.Catalog {
	return eventstore.NewCatalog(
		eventstore.TypeOf[accountOpened]("account.opened"),
		eventstore.TypeOf[accountDeposited]("account.deposited"),
		eventstore.TypeOf[accountClosed]("account.closed", eventstore.EncodedAs(eventstore.JSON)),
	)
}

// panicText runs f and returns the text it panics with.
func panicText(t *testing.T, f func()) (text string) {
	t.Helper()
	defer func() {
		if r := recover(); r != nil {
			text = fmt.Sprint(r)
		}
	}()
	f()
	t.Fatal("got no panic, want one")
	return ""
}

// wantText checks that text contains every one of parts.
func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in the text:\n%s", part, text)
		}
	}
}

// recorded returns data as a store would return it, at a fixed stream, version and position.
func recorded(data eventstore.EventData) eventstore.RecordedEvent {
	return eventstore.RecordedEvent{
		EventData: data, Stream: eventstore.NewStreamID("account", "42"), Version: 7, Position: eventstore.PositionAt(91),
	}
}

func TestCatalogRoundTrip(t *testing.T) {
	c := accountCatalog()
	for _, event := range []any{accountOpened{Owner: "ada"}, accountDeposited{Cents: 100}, accountClosed{}} {
		data, err := c.Encode(event)
		if err != nil {
			t.Fatal(err)
		}
		if data.SchemaVersion != 1 || data.ID != (eventstore.EventData{}).ID {
			t.Errorf("%T: got schema version %d and ID %s, want 1 and the zero ID", event, data.SchemaVersion, data.ID)
		}
		if name, _ := inner.Of(c).TypeName(reflect.TypeOf(event)); name != data.Type {
			t.Errorf("Encode used the name %q, but TypeName returns %q", data.Type, name)
		}
		got, err := c.Decode(recorded(data))
		if err != nil {
			t.Fatal(err)
		}
		if got != event {
			t.Errorf("got %#v, want %#v", got, event)
		}
	}
	data, _ := c.Encode(accountClosed{})
	if data.ContentType != "application/json" || string(data.Data) != "{}" {
		t.Errorf("EncodedAs(JSON): got %s as %s, want {} as application/json", data.Data, data.ContentType)
	}
}

func TestCatalogLookups(t *testing.T) {
	c := accountCatalog()
	if got, want := c.Types(), []string{"account.closed", "account.deposited", "account.opened"}; !reflect.DeepEqual(got, want) {
		t.Errorf("Types() = %v, want %v", got, want)
	}
	if !c.Contains("account.opened") || c.Contains("account.reopened") {
		t.Error("want Contains to be true for account.opened and false for account.reopened")
	}
	if goType, ok := inner.Of(c).GoType("account.deposited"); !ok || goType != reflect.TypeFor[accountDeposited]() {
		t.Errorf("GoType = %v, %v, want accountDeposited, true", goType, ok)
	}
	if name, ok := inner.Of(c).TypeName(reflect.TypeFor[foreignEvent]()); ok {
		t.Errorf("TypeName of an unknown type = %q, want none", name)
	}
}

func TestEncodeRejectsUnregisteredValues(t *testing.T) {
	c := accountCatalog()
	for _, test := range []struct {
		event any
		parts []string
	}{
		{foreignEvent{}, []string{"eventstore_test.foreignEvent", "in no catalog", "TypeOf"}},
		{&accountOpened{}, []string{"*eventstore_test.accountOpened", "pointer", "pass the event itself"}},
		{nil, []string{"is nil"}},
	} {
		_, err := c.Encode(test.event)
		if !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%T: got %v, want ErrInvalid", test.event, err)
			continue
		}
		wantText(t, err.Error(), test.parts...)
	}
}

// A decoding error names the event's type, stream, version and position.
func TestDecodeErrors(t *testing.T) {
	c := accountCatalog()
	good, err := c.Encode(accountDeposited{Cents: 5})
	if err != nil {
		t.Fatal(err)
	}
	change := func(f func(*eventstore.EventData)) eventstore.RecordedEvent {
		data := good
		f(&data)
		return recorded(data)
	}

	_, err = c.Decode(change(func(d *eventstore.EventData) { d.Type = "legacy.x" }))
	var unknown *eventstore.UnknownTypeError
	if !errors.As(err, &unknown) || !errors.Is(err, eventstore.ErrUnknownType) {
		t.Fatalf("unknown name: got %v, want an UnknownTypeError", err)
	}
	if want := (eventstore.UnknownTypeError{Type: "legacy.x", Stream: eventstore.NewStreamID("account", "42"), Version: 7, Position: eventstore.PositionAt(91)}); *unknown != want {
		t.Errorf("got %+v, want %+v", *unknown, want)
	}

	for _, test := range []struct {
		name  string
		event eventstore.RecordedEvent
		part  string
	}{
		{"damaged", change(func(d *eventstore.EventData) { d.Data = []byte{0x81, 0xa5, 'C'} }), "ends in the middle"},
		{"empty", change(func(d *eventstore.EventData) { d.Data = nil }), "ends in the middle"},
		{"trailing", change(func(d *eventstore.EventData) { d.Data = append(append([]byte(nil), d.Data...), 0) }), "trailing data"},
		{"nil", change(func(d *eventstore.EventData) { d.Data = []byte{0xc0} }), "only nil"},
		{"newer", change(func(d *eventstore.EventData) { d.SchemaVersion = 2 }), "schema version 2, newer than 1"},
		{"content type", change(func(d *eventstore.EventData) { d.ContentType = "application/x-protobuf" }), `content type "application/x-protobuf"`},
		{"no content type", change(func(d *eventstore.EventData) { d.ContentType = "" }), `content type ""`},
		{"json", change(func(d *eventstore.EventData) { d.ContentType = "application/json" }), ""},
		{"json trailing", change(func(d *eventstore.EventData) { d.ContentType, d.Data = "application/json", []byte(`{} {}`) }), "after top-level value"},
		{"json null", change(func(d *eventstore.EventData) { d.ContentType, d.Data = "application/json", []byte(` null `) }), "only nil"},
		{"json truncated", change(func(d *eventstore.EventData) { d.ContentType, d.Data = "application/json", []byte(`{"Cents":`) }), "unexpected end"},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, err := c.Decode(test.event)
			var decodeErr *eventstore.DecodeError
			if !errors.As(err, &decodeErr) {
				t.Fatalf("got %v, want a DecodeError", err)
			}
			if decodeErr.Type != "account.deposited" || decodeErr.Version != 7 || decodeErr.Position != eventstore.PositionAt(91) || decodeErr.Stream.ID != "42" {
				t.Errorf("got %+v, want the event's type, stream, version and position", decodeErr)
			}
			wantText(t, err.Error(), "account.deposited", "account-42", test.part)
			if _, again := eventstore.DecodeAs[accountDeposited](c, test.event); again == nil || again.Error() != err.Error() {
				t.Errorf("DecodeAs returned %v, want the error of Decode: %v", again, err)
			}
		})
	}
}

// After a type switches codecs, it still reads the events that the old codec wrote.
func TestStoredContentTypeChoosesTheCodec(t *testing.T) {
	asJSON := eventstore.NewCatalog(eventstore.TypeOf[accountDeposited]("account.deposited", eventstore.EncodedAs(eventstore.JSON)))
	for _, writer := range []*eventstore.Catalog{accountCatalog(), asJSON} {
		data, err := writer.Encode(accountDeposited{Cents: 12})
		if err != nil {
			t.Fatal(err)
		}
		for _, reader := range []*eventstore.Catalog{accountCatalog(), asJSON} {
			if got, err := reader.Decode(recorded(data)); err != nil || got != (accountDeposited{Cents: 12}) {
				t.Errorf("%s: got %v, %v, want 12 cents", data.ContentType, got, err)
			}
		}
	}
}

func TestDecodeAs(t *testing.T) {
	c := accountCatalog()
	data, err := c.Encode(accountOpened{Owner: "ada"})
	if err != nil {
		t.Fatal(err)
	}
	data.Metadata = eventstore.Metadata{Actor: "teller"}
	e := recorded(data)
	exact, err := eventstore.DecodeAs[accountOpened](c, e)
	if err != nil {
		t.Fatal(err)
	}
	if exact.Payload.Owner != "ada" || exact.Stream != e.Stream || exact.Version != 7 || exact.Position != e.Position || exact.Metadata.Actor != "teller" {
		t.Errorf("got %+v, want the payload and the fields of the recorded event", exact)
	}
	byInterface, err := eventstore.DecodeAs[accountEvent](c, e)
	if err != nil || byInterface.Payload != accountEvent(accountOpened{Owner: "ada"}) {
		t.Errorf("as an interface: got %+v, %v, want the same payload", byInterface, err)
	}
	_, err = eventstore.DecodeAs[accountDeposited](c, e)
	var decodeErr *eventstore.DecodeError
	if !errors.As(err, &decodeErr) {
		t.Fatalf("as another type: got %v, want a DecodeError", err)
	}
	wantText(t, err.Error(), "eventstore_test.accountOpened is not assignable to eventstore_test.accountDeposited")
}

func TestNewCatalogPanics(t *testing.T) {
	long := strings.Repeat("a", 129)
	for _, test := range []struct {
		name  string
		make  func()
		parts []string
	}{
		{"empty", func() { eventstore.NewCatalog() }, []string{"no event types", "TypeOf"}},
		{"nil", func() { eventstore.NewCatalog(nil) }, []string{"argument 1 is nil"}},
		{"two types", func() {
			eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("a.x"), eventstore.TypeOf[accountClosed]("a.x"))
		}, []string{`"a.x"`, "accountOpened", "accountClosed", "registered twice"}},
		{"two names", func() {
			eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("a.x"), eventstore.TypeOf[accountOpened]("a.y"))
		}, []string{"accountOpened has two names", `"a.x"`, `"a.y"`}},
		{"no name", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("")) }, []string{"name is empty", "account.deposited"}},
		{"upper case", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("Account.Opened")) }, []string{"lower-case"}},
		{"space", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("account accountOpened")) }, []string{"lower-case"}},
		{"ends in dot", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("account.")) }, []string{"inside"}},
		{"long", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened](long)) }, []string{"129 bytes, more than 128"}},
		{"pointer", func() { eventstore.NewCatalog(eventstore.TypeOf[*accountOpened]("a.x")) }, []string{"*eventstore_test.accountOpened", "not a pointer"}},
		{"interface", func() { eventstore.NewCatalog(eventstore.TypeOf[accountEvent]("a.x")) }, []string{"named struct"}},
		{"unnamed", func() { eventstore.NewCatalog(eventstore.TypeOf[struct{ A int }]("a.x")) }, []string{"named struct"}},
		{"string type", func() { eventstore.NewCatalog(eventstore.TypeOf[string]("a.x")) }, []string{"named struct"}},
		{"no codec", func() { eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("a.x", eventstore.EncodedAs(nil))) }, []string{"codec is nil"}},
		{"several problems", func() {
			eventstore.NewCatalog(eventstore.TypeOf[accountOpened](""), eventstore.TypeOf[*accountClosed]("a.y"))
		}, []string{"name is empty", "not a pointer"}},
		{"join without catalogs", func() { eventstore.Join() }, []string{"Join", "at least one catalog"}},
		{"join with nil", func() { eventstore.Join(nil) }, []string{"argument 1 is nil"}},
		{"join with two types for a name", func() {
			eventstore.Join(accountCatalog(), eventstore.NewCatalog(eventstore.TypeOf[foreignEvent]("account.opened")))
		}, []string{`"account.opened"`, "registered twice"}},
		{"join with two names for a type", func() {
			eventstore.Join(accountCatalog(), eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("account.started")))
		}, []string{"has two names"}},
		{"join with two codecs for a type", func() {
			eventstore.Join(accountCatalog(), eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("account.opened", eventstore.EncodedAs(eventstore.JSON))))
		}, []string{"application/msgpack", "application/json"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			text := panicText(t, test.make)
			if !strings.HasPrefix(text, "eventstore: ") || strings.Count(text, "eventstore: ") != 1 {
				t.Errorf("got %s, want the package prefix exactly once", text)
			}
			wantText(t, text, test.parts...)
		})
	}
}

func TestJoinAcceptsTheSameTypeTwice(t *testing.T) {
	joined := eventstore.Join(accountCatalog(), accountCatalog(), eventstore.NewCatalog(eventstore.TypeOf[foreignEvent]("other.named")))
	if got := len(joined.Types()); got != 4 {
		t.Errorf("got %d types, want 4: %v", got, joined.Types())
	}
}

// customCodec is a user-defined codec, for which the catalog cannot check types.
type customCodec struct{}

func (customCodec) ContentType() string                { return "text/x-upper" }
func (customCodec) Marshal(v any) ([]byte, error)      { return json.Marshal(v) }
func (customCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

func TestCustomCodec(t *testing.T) {
	c := eventstore.NewCatalog(eventstore.TypeOf[accountOpened]("account.opened", eventstore.EncodedAs(customCodec{})))
	data, err := c.Encode(accountOpened{Owner: "ada"})
	if err != nil || data.ContentType != "text/x-upper" {
		t.Fatalf("Encode = %+v, %v, want the custom content type", data, err)
	}
	if got, err := c.Decode(recorded(data)); err != nil || got != (accountOpened{Owner: "ada"}) {
		t.Errorf("got %v, %v, want the encoded event", got, err)
	}
}

// Decoded events must not share memory with each other or with the input, although the codec reuses buffers.
func TestDecodedEventsShareNothing(t *testing.T) {
	c := eventstore.NewCatalog(eventstore.TypeOf[everything]("all.kept"))
	var group sync.WaitGroup
	for worker := range 8 {
		group.Go(func() {
			for i := range 200 {
				want := everything{Texts: []string{fmt.Sprint(worker), fmt.Sprint(i)}, Bytes: []byte{byte(worker), byte(i)}, Counts: map[string]int64{"n": int64(i)}}
				data, err := c.Encode(want)
				if err != nil {
					t.Error(err)
					return
				}
				first, err := c.Decode(recorded(data))
				if err != nil {
					t.Error(err)
					return
				}
				if _, err := c.Decode(recorded(eventstore.EventData{Type: "all.kept", ContentType: data.ContentType, Data: data.Data[:len(data.Data)-1]})); err == nil {
					t.Error("truncated data was accepted")
				}
				second, err := eventstore.DecodeAs[everything](c, recorded(data))
				if err != nil {
					t.Error(err)
					return
				}
				second.Payload.Texts[0], second.Payload.Bytes[0], second.Payload.Counts["n"] = "changed", 255, -1
				data.Data[len(data.Data)-1] ^= 0xff
				if got := first.(everything); !reflect.DeepEqual(got, want) {
					t.Errorf("got %+v, want %+v", got, want)
				}
			}
		})
	}
	group.Wait()
}
