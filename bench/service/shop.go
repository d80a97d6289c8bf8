package service

import (
	"cmp"
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type (
	post struct {
		Amount    int64
		Category  int
		Reference string
	}
	posted post

	signUp   struct{ Customer, Email, Plan string }
	signedUp signUp
	// signUpPrivately is signUp with a personal field.
	signUpPrivately struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Plan     string
	}
	signedUpPrivately signUpPrivately

	// order is the command that places an order, and the state of its sagas.
	order struct {
		ID, Customer string
		Product      int
		Total        int64
	}
	placed   order
	reserve  order
	reserved order
	bill     order
	billed   order

	// welcome is the state of a new customer's saga.
	welcome struct{ Customer string }
)

var (
	accountEvents     = eventstore.NewCatalog(eventstore.TypeOf[posted]("account.posted"))
	plainEvents       = eventstore.NewCatalog(eventstore.TypeOf[signedUp]("customer.signed_up"))
	privateEvents     = eventstore.NewCatalog(eventstore.TypeOf[signedUpPrivately]("customer.signed_up"))
	orderEvents       = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"))
	reservationEvents = eventstore.NewCatalog(eventstore.TypeOf[reserved]("reservation.made"))
	invoiceEvents     = eventstore.NewCatalog(eventstore.TypeOf[billed]("invoice.issued"))
)

// register adds the shop to the site's App. Every App has the three commands and the view of balances.
func (s *site) register() {
	var options []aggregate.Option
	if s.smallCache {
		options = append(options, aggregate.WithCache(smallCacheBytes))
	}
	s.accounts = accept(s.app, "account", accountEvents, func(c post) posted { return posted(c) }, options...)
	accept(s.app, "order", orderEvents, func(c order) placed { return placed(c) })
	if s.personal {
		accept(s.app, "customer", privateEvents, func(c signUpPrivately) signedUpPrivately { return signedUpPrivately(c) })
	} else {
		accept(s.app, "customer", plainEvents, func(c signUp) signedUp { return signedUp(c) })
	}
	s.project(count("balances", accountEvents, func(e projection.Event[posted]) string { return e.Stream.ID }))
	for n := range s.busyViews {
		s.project(count(busyView(n), accountEvents, func(e projection.Event[posted]) string { return e.Stream.ID }))
	}
	for n := range s.idleViews {
		s.project(count("idle_"+strconv.Itoa(n), orderEvents, func(e projection.Event[placed]) string { return e.Stream.ID }))
	}
	if s.workflows {
		s.registerViews()
		s.registerSagas()
	}
	if s.relay {
		s.app.Publish("shop", &s.broker)
	}
}

func busyView(n int) string { return "busy_" + strconv.Itoa(n) }

func (s *site) project(views ...projection.View[string, int64]) {
	for _, view := range views {
		s.views[view.Name] = view
		s.app.Project(view)
	}
}

// accept registers an aggregate whose only command always results in one event.
func accept[C, E any](app *daybook.App, category string, events *eventstore.Catalog, decide func(C) E,
	options ...aggregate.Option) *aggregate.Repository[int, E] {
	repository := daybook.Aggregate(app, aggregate.Define(category, func(n int, _ E) int { return n + 1 }, events), options...)
	daybook.Command(app, category+".command", repository, func(c C, _ int) ([]E, error) { return []E{decide(c)}, nil })
	return repository
}

// count returns a view that counts events by key.
func count[E any](name string, events *eventstore.Catalog, key func(projection.Event[E]) string) projection.View[string, int64] {
	return projection.View[string, int64]{Name: name, Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(key, func(n int64, _ projection.Event[E]) int64 { return n + 1 }),
	}}
}

// registerViews adds nine views, three for each command.
func (s *site) registerViews() {
	type (
		posting = projection.Event[posted]
		joining = projection.Event[signedUpPrivately]
		placing = projection.Event[placed]
	)
	s.project(
		count("postings_by_category", accountEvents, func(e posting) string { return strconv.Itoa(e.Payload.Category) }),
		count("postings_by_amount", accountEvents, func(e posting) string { return strconv.FormatInt(e.Payload.Amount/100, 10) }),
		count("postings_by_reference", accountEvents, func(e posting) string { return e.Payload.Reference }),
		count("customers", privateEvents, func(e joining) string { return e.Stream.ID }),
		count("customers_by_plan", privateEvents, func(e joining) string { return e.Payload.Plan }),
		count("customers_by_initial", privateEvents, func(e joining) string { return e.Payload.Email[:1] }),
		count("orders", orderEvents, func(e placing) string { return e.Stream.ID }),
		count("orders_by_customer", orderEvents, func(e placing) string { return e.Payload.Customer }),
		count("orders_by_product", orderEvents, func(e placing) string { return strconv.Itoa(e.Payload.Product) }),
	)
}

// registerSagas adds two sagas for each order, and one for each sign-up.
func (s *site) registerSagas() {
	accept(s.app, "reservation", reservationEvents, func(c reserve) reserved { return reserved(c) })
	accept(s.app, "invoice", invoiceEvents, func(c bill) billed { return billed(c) })
	onOrder := saga.StartOn(func(e saga.Event[placed]) order { return order(e.Payload) })
	sendReserve := saga.Send(func(o order) (string, reserve) { return o.ID, reserve(o) })
	sendBill := saga.Send(func(o order) (string, bill) { return o.ID, bill(o) })
	s.app.Sagas(
		saga.Define(saga.Process[order]{
			Name: "fulfilment", Version: 1, Events: orderEvents, Start: onOrder,
			Steps: []saga.Step[order]{
				{Name: "reserve", Do: sendReserve, Undo: sendReserve, Deadline: time.Hour},
				{Name: "ship", Do: countCall[order](&s.calls), Undo: countCall[order](&s.calls), Deadline: time.Hour},
			},
		}),
		saga.Define(saga.Process[order]{
			Name: "billing", Version: 1, Events: orderEvents, Start: onOrder,
			Steps: []saga.Step[order]{{Name: "bill", Do: sendBill, Undo: sendBill, Deadline: time.Hour}},
		}),
		saga.Define(saga.Process[welcome]{
			Name: "welcome", Version: 1, Events: privateEvents,
			Start: saga.StartOn(func(e saga.Event[signedUpPrivately]) welcome { return welcome{e.Payload.Customer} }),
			Steps: []saga.Step[welcome]{{Name: "greet", Do: countCall[welcome](&s.calls), Pivot: true}},
		}),
	)
}

// countCall returns a function step that only counts its calls.
func countCall[S any](calls *atomic.Int64) saga.Command[S] {
	return saga.Call(func(context.Context, S, saga.Invocation) (struct{}, error) {
		calls.Add(1)
		return struct{}{}, nil
	}, nil)
}

// eventCounter is a broker that counts events.
type eventCounter struct {
	atomic.Int64
	delays recorder[time.Duration] // since each event was recorded
}

func (c *eventCounter) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		if cmp.Or(m.Metadata[outbox.HeaderKind], "event") != "event" {
			continue
		}
		recorded, err := time.Parse(time.RFC3339, m.Metadata[outbox.HeaderTime])
		if err != nil {
			return err
		}
		c.delays.add(time.Since(recorded))
		c.Add(1)
	}
	return nil
}

func (*eventCounter) Close() error { return nil }
