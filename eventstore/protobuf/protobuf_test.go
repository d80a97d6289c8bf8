package protobuf_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/protobuf"
	"github.com/daybook-go/daybook/eventstore/protobuf/testdata/finepb"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

var asProtobuf = eventstore.EncodedAs(protobuf.Codec)

func catalogOf[M any](steps ...eventstore.TypeOption) *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[M]("fine", append(steps, asProtobuf)...))
}

func record(t testing.TB, c *eventstore.Catalog, event any) eventstore.RecordedEvent {
	t.Helper()
	data, err := c.Encode(event)
	livetest.Check(t, err)
	return eventstore.RecordedEvent{EventData: data}
}

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want %s", got, want)
	}
}

func largeFine() *finepb.Issued {
	m := &finepb.Issued{
		Cents: 1<<53 + 1, Instalments: map[string]*finepb.Paid{}, Earlier: []*finepb.Issued{{Cents: -1}},
		Delivery: &finepb.Issued_OnTheSpot{OnTheSpot: &finepb.Paid{}},
	}
	for i := range int64(20) {
		m.Instalments[fmt.Sprint(i)] = &finepb.Paid{Cents: i}
	}
	return m
}

func TestEqualMessagesHaveEqualBytesAndDecodeToNewValues(t *testing.T) {
	t.Parallel()
	c := catalogOf[*finepb.Issued]()
	stored := record(t, c, largeFine())
	if !bytes.Equal(stored.Data, record(t, c, largeFine()).Data) {
		t.Error("equal messages have different bytes")
	}
	first, err := eventstore.DecodeAs[*finepb.Issued](c, stored)
	livetest.Check(t, err)
	second, err := eventstore.DecodeAs[proto.Message](c, record(t, c, &finepb.Issued{}))
	livetest.Check(t, err)
	if !proto.Equal(first.Payload, largeFine()) || !proto.Equal(second.Payload, &finepb.Issued{}) {
		t.Errorf("got %v and %v, want the large fine and an empty message", first.Payload, second.Payload)
	}
}

func TestMistakesNameTheRemedy(t *testing.T) {
	t.Parallel()
	type wrapper struct {
		*finepb.Paid
		Note string
	}
	for want, mistake := range map[string]func(){
		"use *finepb.Paid":          func() { catalogOf[finepb.Paid]() },
		"not a generated":           func() { catalogOf[*wrapper]() },
		"cannot rename":             func() { catalogOf[*finepb.PaidRenamed](eventstore.RenameField(1, "cents", "sum")) },
		"EncodedAs(protobuf.Codec)": func() { eventstore.NewCatalog(eventstore.TypeOf[*finepb.Paid]("fine")) },
	} {
		func() {
			defer func() { wantText(t, recover(), want) }()
			mistake()
		}()
	}
	_, err := catalogOf[*finepb.Paid]().Encode((*finepb.Paid)(nil))
	wantText(t, err, "is nil")
}

func TestChangedWireTypeIsAnError(t *testing.T) {
	t.Parallel()
	const centsAsText = "\x0a\x015"
	for place, prefix := range map[string]string{"root": "", "list": "\x1a\x03", "oneof": "\x2a\x03", "map": "\x12\x05\x12\x03"} {
		t.Run(place, func(t *testing.T) {
			wantText(t, protobuf.Codec.Unmarshal([]byte(prefix+centsAsText), new(finepb.Issued)), "cents: the stored value does not fit int64")
		})
	}
}

func TestUnknownFieldsAreReportedUnlessReserved(t *testing.T) {
	t.Parallel()
	stored := record(t, catalogOf[*finepb.PaidRenamed](), &finepb.PaidRenamed{Sum: 5, Note: "late"})
	dropped, err := upcast.Unmarshal(protobuf.Codec, stored.Data, new(finepb.PaidWithoutCents), nil, true)
	livetest.Check(t, err)
	wantText(t, dropped, "[#2 of PaidWithoutCents]")
}

func TestOldCodeWaitsOnlyForANewFieldThatItNeeds(t *testing.T) {
	t.Parallel()
	with := func(o protobuf.OldCode) *eventstore.Catalog {
		return eventstore.NewCatalog(eventstore.TypeOf[*finepb.PaidRenamed]("noted", eventstore.EncodedAs(o.Codec())))
	}
	old := eventstore.NewCatalog(eventstore.TypeOf[*finepb.Paid]("noted", asProtobuf))
	upcast.Of(old).Own()
	waits, ignores, noted := with(protobuf.OldCode{Wait: []string{"note"}}), with(protobuf.OldCode{Ignore: []string{"note"}}), &finepb.PaidRenamed{Sum: 5, Note: "late"}
	if _, err := old.Decode(record(t, waits, noted)); !errors.Is(err, eventstore.ErrNewerVersion) {
		t.Errorf("got %v, want ErrNewerVersion", err)
	}
	for _, e := range []eventstore.RecordedEvent{record(t, waits, &finepb.PaidRenamed{Sum: 5}), record(t, ignores, noted)} {
		_, err := old.Decode(e)
		livetest.Check(t, err)
	}
	if got, err := eventstore.DecodeAs[*finepb.PaidRenamed](waits, record(t, waits, noted)); err != nil || !proto.Equal(got.Payload, noted) {
		t.Errorf("got %v, %v, want %v", got.Payload, err, noted)
	}
	recorded := shape.Set{Types: upcast.Of(old)}.Entries()
	for catalog, want := range map[*eventstore.Catalog]string{waits: "[]", ignores: "[]", with(protobuf.OldCode{}): `OldCode{Wait: []string{"note"}}`} {
		got := fmt.Sprint(shape.Scope{Set: shape.Set{Kind: shape.Event, Types: upcast.Of(catalog)}}.Undeclared(recorded...))
		if !strings.Contains(got, want) || want == "[]" && got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func toZigzag(p *finepb.Paid) (*finepb.PaidZigzag, error) {
	return &finepb.PaidZigzag{Cents: p.Cents}, nil
}

func TestUpcastFromAStructAndBetweenMessages(t *testing.T) {
	t.Parallel()
	type paid struct{ Euros int64 }
	toMessage := eventstore.Upcast(1, func(p paid) (*finepb.Paid, error) { return &finepb.Paid{Cents: 100 * p.Euros}, nil })
	current := catalogOf[*finepb.PaidZigzag](toMessage, eventstore.Upcast(2, toZigzag))
	for writer, event := range map[*eventstore.Catalog]any{
		eventstore.NewCatalog(eventstore.TypeOf[paid]("fine")): paid{5},
		catalogOf[*finepb.Paid](toMessage):                     &finepb.Paid{Cents: 500},
		current:                                                &finepb.PaidZigzag{Cents: 500},
	} {
		got, err := eventstore.DecodeAs[*finepb.PaidZigzag](current, record(t, writer, event))
		if err != nil || got.Payload.Cents != 500 {
			t.Errorf("%T: got %v, %v, want 500 cents", event, got.Payload, err)
		}
		wantText(t, shapeProblems(t, writer, current), "compatible")
	}
}

// shapeProblems compares a catalog with the stored shapes of an earlier one. It returns the problems, or "compatible".
func shapeProblems(t *testing.T, before, after *eventstore.Catalog) string {
	data, err := json.Marshal(shape.Set{Types: upcast.Of(before)}.Entries())
	livetest.Check(t, err)
	var recorded []shape.Entry
	livetest.Check(t, json.Unmarshal(data, &recorded))
	if found := (shape.Set{Kind: shape.Event, Types: upcast.Of(after)}).Compare(recorded...); len(found) > 0 {
		return fmt.Sprint(found)
	}
	return "compatible"
}

func TestShapesIdentifyFieldsByNumber(t *testing.T) {
	t.Parallel()
	type plain struct{ Cents int64 }
	paid := catalogOf[*finepb.Paid]()
	for name, c := range map[string]struct {
		before, after *eventstore.Catalog
		want          string
	}{
		"recursive":         {catalogOf[*finepb.Issued](), catalogOf[*finepb.Issued](), "compatible"},
		"renamed and added": {paid, catalogOf[*finepb.PaidRenamed](), "compatible"},
		"retyped":           {paid, catalogOf[*finepb.PaidZigzag](), "from int64 to sint64"},
		"renumbered":        {paid, catalogOf[*finepb.PaidRenumbered](), "cents"},
		"renumbered enum":   {catalogOf[*finepb.Closed](), catalogOf[*finepb.ClosedRenumbered](), "WAIVED"},
		"removed":           {paid, catalogOf[*finepb.PaidWithoutCents](), `DropField(1, "#1 cents")`},
		"removal declared":  {paid, catalogOf[*finepb.PaidWithoutCents](eventstore.DropField(1, "#1 cents")), "compatible"},
		"formerly a struct": {eventstore.NewCatalog(eventstore.TypeOf[plain]("fine")), paid, "Upcast(1"},
	} {
		t.Run(name, func(t *testing.T) { wantText(t, shapeProblems(t, c.before, c.after), c.want) })
	}
}

func FuzzUnmarshal(f *testing.F) {
	f.Add(record(f, catalogOf[*finepb.Issued](), largeFine()).Data)
	f.Add([]byte("\x1a\x02\x78\x01"))
	f.Fuzz(func(t *testing.T, data []byte) {
		var first, second *finepb.Issued
		if protobuf.Codec.Unmarshal(data, &first) != nil {
			return
		}
		again, err := protobuf.Codec.Marshal(&first)
		livetest.Check(t, err)
		if err := protobuf.Codec.Unmarshal(again, &second); err != nil || !proto.Equal(first, second) {
			t.Errorf("%v round-tripped as %v, %v", first, second, err)
		}
	})
}
