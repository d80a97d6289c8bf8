package trickletest

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type (
	posted  struct{ Note string }
	ordered struct{ Note string }

	post struct {
		Note   string
		Events int
	}
	order struct{ Note string }
	// ship has a handler of its own, so a saga leaves it to the dispatcher.
	ship struct{ Note string }
)

var events = eventstore.NewCatalog(eventstore.TypeOf[posted]("posted"), eventstore.TypeOf[ordered]("ordered"))

// row lists the IDs of a stream's events in the order in which a view got them.
type row struct {
	Trail  string
	Length int
}

func extend[E any]() projection.Fold[string, row] {
	return projection.On(projection.ByStream, func(r row, e projection.Event[E]) row { return row{r.Trail + e.ID.String(), r.Length + 1} })
}

var (
	// busy selects every event, so it collects batches.
	busy = projection.View[string, row]{
		Name: "busy", Version: 1, Events: events, Segments: 2, Folds: []projection.Fold[string, row]{extend[posted](), extend[ordered]()},
	}
	// quiet selects few events, so its checkpoint rests.
	quiet = projection.View[string, row]{Name: "quiet", Version: 1, Events: events, Folds: []projection.Fold[string, row]{extend[ordered]()}}
)

var delivery = saga.Define(saga.Process[order]{
	Name: "delivery", Version: 1, Events: events,
	Start: saga.StartOn(func(e saga.Event[ordered]) order { return order(e.Payload) }),
	Steps: []saga.Step[order]{
		{Name: "pay", NothingToUndo: "no step is refused", Do: saga.Send(func(o order) (string, post) { return "paid", post{o.Note, 1} })},
		{Name: "ship", Pivot: true, Do: saga.Send(func(o order) (string, ship) { return "shipped", ship(o) })},
	},
})

func register(app *daybook.App) {
	accounts := daybook.Aggregate(app, aggregate.Define("account", func(n int, _ any) int { return n + 1 }, events))
	daybook.Command(app, "post", accounts, func(c post, _ int) ([]any, error) { return slices.Repeat([]any{posted{c.Note}}, c.Events), nil })
	daybook.Command(app, "order", accounts, func(c order, _ int) ([]any, error) { return []any{ordered(c)}, nil })
	daybook.Handle(app, "ship", func(ctx context.Context, id string, c ship) (bus.Reply, error) {
		_, err := accounts.Handle(ctx, id, func(int) ([]any, error) { return []any{posted(c)}, nil })
		return bus.Reply{}, err
	}, bus.CallsOut())
	app.Project(busy, quiet)
	app.Sagas(delivery)
}
