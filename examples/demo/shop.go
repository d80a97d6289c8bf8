package main

import (
	"context"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
	"github.com/daybook-go/daybook/snapshot"
)

const stuckOrder = "812"

var errCarrier = errors.New("carrier API: 503 Service Unavailable")

// registerShop registers the checkout's domain, with a simulated payment provider and carrier.
func registerShop(app *daybook.App, pool *pgxpool.Pool, schema string) {
	orders := daybook.Aggregate(app, order.Type)
	daybook.Command(app, "order.submit", orders, order.Submit.Decide)
	daybook.Command(app, "order.invoice", orders, order.Invoice.Decide,
		aggregate.Returns(func(_ string, _ []order.Event, o order.Order) string { return o.Invoice }))
	daybook.Command(app, "order.tell-customer", orders, order.TellCustomer.Decide)
	daybook.Command(app, "order.confirm", orders, order.Confirm.Decide)
	daybook.Command(app, "order.cancel", orders, order.Cancel.Decide)
	daybook.Command(app, "order.refuse-cancellation", orders, order.RefuseCancellation.Decide)

	items := daybook.Aggregate(app, stock.Type, app.Snapshots(snapshot.Every(100)))
	daybook.Command(app, "stock.receive", items, stock.Receive.Decide)
	daybook.Command(app, "stock.reserve", items, stock.Reserve.Decide)
	daybook.Command(app, "stock.release", items, stock.Release.Decide)
	daybook.Command(app, "stock.take-out", items, stock.TakeOut.Decide)

	parts := daybook.Aggregate(app, seller.Type)
	daybook.Command(app, "seller.offer", parts, seller.Offer.Decide)
	daybook.Command(app, "seller.withdraw", parts, seller.Withdraw.Decide)
	daybook.Command(app, "seller.buy-label", parts, seller.BuyLabel.Decide)
	daybook.Command(app, "seller.void-label", parts, seller.VoidLabel.Decide)

	parcels := daybook.Aggregate(app, shipping.Type)
	daybook.Handle(app, "shipping.dispatch", func(ctx context.Context, id string, c shipping.Dispatch) (bus.Reply, error) {
		if id == stuckOrder { // the carrier fails until an operator has acted on this order
			if saga, err := admin.Explain(ctx, pool, "checkout", id, admin.InSchema(schema)); err != nil || len(saga.Actions) == 0 {
				return bus.Reply{}, errCarrier
			}
		}
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			if err := parcels.In(w, id).Decide(c.Decide); err != nil || c.Country == shipping.NoCarrier {
				return err
			}
			return orders.In(w, id).Decide(order.Send{}.Decide)
		})
		if code, refused := aggregate.KeyRefusal(ctx); refused {
			err = bus.Refuse(code, err) // tells the saga that nothing has happened
		}
		return bus.Reply{Token: receipt.Token, Repeated: receipt.Repeated}, err
	}, bus.CallsOut())

	app.Sagas(checkout.Sagas(instantProvider{daybook.Aggregate(app, payment.Type)})...)
	restock := func(sku string) func(context.Context, schedule.Firing) error {
		return func(ctx context.Context, f schedule.Firing) error {
			_, err := app.Send(ctx, sku, stock.Receive{Quantity: 5}, bus.WithKey(sku+" "+f.Slot.UTC().String()))
			return err
		}
	}
	app.Schedule(
		schedule.Job{Name: "restock-honey", Cron: "*/20 * * * * *", Missed: schedule.Once, Run: restock("honey")},
		schedule.Job{Name: "restock-lamps", Cron: "30 6 * * MON-FRI", Zone: "Europe/Berlin", Missed: schedule.Once, Run: restock("lamp")})
}

// instantProvider simulates a payment provider whose webhook arrives before its response.
type instantProvider struct {
	payments *aggregate.Repository[payment.Payment, payment.Event]
}

func (p instantProvider) Take(ctx context.Context, key string, c provider.Charge) error {
	if c.Card == provider.CardDeclined {
		return &provider.StatusError{Status: http.StatusPaymentRequired, Reason: "the card was declined"}
	}
	_, err := p.payments.Handle(ctx, c.Order, payment.Settle{Order: c.Order, Charge: key, Receipt: "receipt-" + c.Order, Cents: c.Cents}.Decide)
	return err
}

func (instantProvider) Refund(_ context.Context, _, charge string) (provider.Refund, error) {
	return provider.Refund{Charge: charge}, nil
}
