package protobuf_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/protobuf"
	"github.com/daybook-go/daybook/eventstore/protobuf/testdata/finepb"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestEventTableRendersMessages(t *testing.T) {
	type noted struct {
		Driver string `privacy:"subject"`
		Name   string `privacy:"personal"`
	}
	asMessage := eventstore.EncodedAs(protobuf.Codec)
	events := eventstore.NewCatalog(
		eventstore.TypeOf[*finepb.Issued]("issued", asMessage),
		eventstore.TypeOf[*finepb.Closed]("closed", asMessage),
		eventstore.TypeOf[*timestamppb.Timestamp]("due", asMessage),
		eventstore.TypeOf[*finepb.PaidRenamed]("noted", asMessage,
			eventstore.Upcast(1, func(e noted) (*finepb.PaidRenamed, error) { return &finepb.PaidRenamed{Note: e.Name}, nil })))
	var fines *aggregate.Repository[int, proto.Message]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		fines = daybook.Aggregate(app, aggregate.Define("fine", func(n int, _ proto.Message) int { return n + 1 }, events))
		app.EventTable("events", 1)
	})
	_, err := fines.Handle(t.Context(), "1", func(int) ([]proto.Message, error) {
		return []proto.Message{
			&finepb.Issued{
				Cents: 1<<63 - 1, Instalments: map[string]*finepb.Paid{"may": {}},
				Earlier: []*finepb.Issued{{}}, Delivery: &finepb.Issued_OnTheSpot{OnTheSpot: &finepb.Paid{Cents: 2}},
			},
			&finepb.Closed{Reason: finepb.Closed_WAIVED},
			&timestamppb.Timestamp{Seconds: 60},
		}, nil
	})
	livetest.Check(t, err)
	old, err := eventstore.NewCatalog(eventstore.TypeOf[noted]("noted")).Encode(noted{"d1", "Ada Example"})
	livetest.Check(t, err)
	_, err = app.Store().Append(t.Context(), eventstore.Write{
		Stream: eventstore.NewStreamID("fine", "1"), Expected: eventstore.AnyVersion, Events: []eventstore.EventData{old},
	})
	livetest.Check(t, err)
	app.Settle(t)

	got := livetest.QueryColumn[string](t, app.Pool, "SELECT payload::text FROM readmodels.events ORDER BY position")
	want := []string{
		`{"cents": 9223372036854775807, "earlier": [{"cents": 0, "earlier": null, "instalments": null}], "instalments": {"may": {"cents": 0}}, "on_the_spot": {"cents": 2}}`,
		`{"reason": "WAIVED"}`, `"1970-01-01T00:01:00Z"`, `{"sum": 0, "note": "[erased]"}`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
