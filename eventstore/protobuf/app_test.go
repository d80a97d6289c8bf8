package protobuf_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/protobuf/testdata/finepb"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	issue      struct{ Cents int64 }
	pay        struct{}
	collection struct{ Fine string }
)

func (c issue) decide(int64) ([]proto.Message, error) {
	return []proto.Message{&finepb.Issued{Cents: c.Cents}}, nil
}

func (pay) decide(due int64) ([]proto.Message, error) {
	return []proto.Message{&finepb.Paid{Cents: due}, &emptypb.Empty{}}, nil
}

var (
	events = eventstore.NewCatalog(
		eventstore.TypeOf[*finepb.Issued]("fine.issued", asProtobuf),
		eventstore.TypeOf[*finepb.Paid]("fine.paid", asProtobuf),
		eventstore.TypeOf[*emptypb.Empty]("fine.closed", asProtobuf), // its payload has no bytes
	)
	fineType = aggregate.Define("fine", func(due int64, e proto.Message) int64 {
		if issued, ok := e.(*finepb.Issued); ok {
			return issued.Cents
		}
		return 0
	}, events)
	revenue = projection.View[string, int64]{Name: "revenue", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(sum int64, e projection.Event[*finepb.Paid]) int64 { return sum + e.Payload.Cents }),
	}}
	collect = saga.Define(saga.Process[collection]{
		Name: "collect", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[*finepb.Issued]) collection { return collection{e.Stream.ID} }),
		Steps: []saga.Step[collection]{{
			Name: "pay", Do: saga.Send(func(c collection) (string, pay) { return c.Fine, pay{} }), NothingToUndo: "last step",
			Succeeded: []saga.Answer[collection]{saga.On(func(c collection, _ saga.Event[*emptypb.Empty]) collection { return c })},
		}},
	})
)

func TestMessagesInAggregatesViewsAndSagas(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		fines := daybook.Aggregate(app, fineType)
		daybook.Command(app, "fine.issue", fines, issue.decide)
		daybook.Command(app, "fine.pay", fines, pay.decide)
		app.Project(revenue)
		app.Sagas(collect)
	})
	_, err := app.Send(t.Context(), "1", issue{500})
	livetest.Check(t, err)
	app.Settle(t)
	if sum, err := revenue.Get(t.Context(), app.Pool, "1"); err != nil || sum != 500 {
		t.Errorf("revenue %d, %v, want 500", sum, err)
	}
	wantText(t, livetest.QueryValue[string](t, app.Pool, "SELECT state FROM daybook.sagas"), "completed")
}

func TestMessagesInTestKits(t *testing.T) {
	t.Parallel()
	fine := largeFine()
	aggregatetest.For(t, fineType).Given(fine).When(pay{}.decide).Then(&finepb.Paid{Cents: fine.Cents}, &emptypb.Empty{})
	sagatest.For(t, collect).When(fine).ThenSends(pay{}).When(&emptypb.Empty{}).ThenCompleted()
}
