package shop

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/snapshot"
)

// Store is the part of an event store that a Shop needs. *postgres.Store implements it.
type Store interface {
	aggregate.Store
	eventstore.OnceAppender
}

// snapshotInterval is the number of events between an item's snapshots. Its stream grows with every order.
const snapshotInterval = 100

// Shop holds the repositories and command handlers of the checkout. It is safe for concurrent use.
type Shop struct {
	store     Store
	Orders    *aggregate.Repository[order.Order, order.Event]
	Items     *aggregate.Repository[stock.Item, stock.Event]
	Payments  *aggregate.Repository[payment.Payment, payment.Event]
	Shipments *aggregate.Repository[shipping.Parcel, shipping.Event]
	Parts     *aggregate.Repository[seller.Part, seller.Event]
}

// Register adds the shop's aggregates and commands to app.
func Register(app *daybook.App) *Shop {
	s := &Shop{
		store:     app.Store(),
		Orders:    daybook.Aggregate(app, order.Type),
		Items:     daybook.Aggregate(app, stock.Type, app.Snapshots(snapshot.Every(snapshotInterval))),
		Payments:  daybook.Aggregate(app, payment.Type),
		Shipments: daybook.Aggregate(app, shipping.Type),
		Parts:     daybook.Aggregate(app, seller.Type),
	}
	daybook.Command(app, "order.submit", s.Orders, order.Submit.Decide)
	s.RegisterCommands(app.Bus())
	return s
}

// New returns a shop on the store of a test. The snapshots must belong to store.
func New(store Store, snapshots snapshot.Store) *Shop {
	return &Shop{
		store:     store,
		Orders:    aggregate.NewRepository(store, order.Type),
		Items:     aggregate.NewRepository(store, stock.Type, aggregate.WithSnapshots(snapshots, snapshot.Every(snapshotInterval))),
		Payments:  aggregate.NewRepository(store, payment.Type),
		Shipments: aggregate.NewRepository(store, shipping.Type),
		Parts:     aggregate.NewRepository(store, seller.Type),
	}
}

// RegisterCommands adds the commands of the sagas to b. It uses package bus instead of [daybook.Command] because each
// command names its aggregate in a field.
func (s *Shop) RegisterCommands(b *bus.Bus) {
	bus.HandleAggregate(b, order.ConfirmType, s.Orders, func(c order.Confirm) string { return c.Order }, order.Confirm.Decide)
	bus.HandleAggregate(b, order.CancelType, s.Orders, func(c order.Cancel) string { return c.Order }, order.Cancel.Decide)
	bus.HandleAggregate(b, order.InvoiceType, s.Orders, func(c order.Invoice) string { return c.Order }, order.Invoice.Decide,
		aggregate.Returns(func(_ string, _ []order.Event, o order.Order) string { return o.Invoice }))
	bus.HandleAggregate(b, order.TellCustomerType, s.Orders, func(c order.TellCustomer) string { return c.Order }, order.TellCustomer.Decide)
	bus.HandleAggregate(b, order.RefuseCancellationType, s.Orders, func(c order.RefuseCancellation) string { return c.Order }, order.RefuseCancellation.Decide)

	bus.HandleAggregate(b, stock.ReserveType, s.Items, func(c stock.Reserve) string { return c.SKU }, stock.Reserve.Decide)
	bus.HandleAggregate(b, stock.ReleaseType, s.Items, func(c stock.Release) string { return c.SKU }, stock.Release.Decide)
	bus.HandleAggregate(b, stock.TakeOutType, s.Items, func(c stock.TakeOut) string { return c.SKU }, stock.TakeOut.Decide)

	bus.HandleAggregate(b, seller.OfferType, s.Parts, func(c seller.Offer) string { return seller.Ref(c).ID() }, seller.Offer.Decide)
	bus.HandleAggregate(b, seller.WithdrawType, s.Parts, func(c seller.Withdraw) string { return seller.Ref(c).ID() }, seller.Withdraw.Decide)
	bus.HandleAggregate(b, seller.BuyLabelType, s.Parts, func(c seller.BuyLabel) string { return seller.Ref(c).ID() }, seller.BuyLabel.Decide)
	bus.HandleAggregate(b, seller.VoidLabelType, s.Parts, func(c seller.VoidLabel) string { return seller.Ref(c).ID() }, seller.VoidLabel.Decide)

	bus.HandleTransaction(b, shipping.DispatchType, s.store, s.dispatch) // also changes the order
}

// dispatch hands the parcel to the carrier and marks the order as sent, in one transaction. A cancelled order therefore
// never ships.
func (s *Shop) dispatch(_ context.Context, w *aggregate.Work, c shipping.Dispatch) (none struct{}, _ error) {
	shipment := s.Shipments.In(w, c.Order)
	if err := shipment.Decide(c.Decide); err != nil {
		return none, err
	}
	parcel, err := shipment.State()
	if err != nil || parcel.Items() == nil {
		return none, err
	}
	return none, s.Orders.In(w, c.Order).Decide(order.Send{}.Decide)
}
