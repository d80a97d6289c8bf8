package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/projection"
)

// orderView holds the status of each order.
func orderView(schema string) projection.View[string, order.Status] {
	return projection.View[string, order.Status]{
		Name: "orders", Version: 1, Events: order.Events, Segments: 2, StoreSchema: schema, Schema: viewSchema(schema),
		Folds: []projection.Fold[string, order.Status]{
			setStatus[order.Submitted](order.StatusOpen),
			setStatus[order.Sent](order.StatusSent),
			setStatus[order.Confirmed](order.StatusConfirmed),
			setStatus[order.Cancelled](order.StatusCancelled),
		},
	}
}

func setStatus[E any](status order.Status) projection.Fold[string, order.Status] {
	return projection.Of(func(order.Status, E) order.Status { return status })
}

// salesView holds the quantity shipped of each item.
func salesView(schema string) projection.View[string, int64] {
	return projection.View[string, int64]{
		Name: "sales", Version: 1, Events: stock.Events, StoreSchema: schema, Schema: viewSchema(schema),
		Folds: []projection.Fold[string, int64]{
			projection.Of(func(n int64, e stock.Shipped) int64 { return n + e.Quantity }),
		},
	}
}

const deadLetterOrder = "807"

var errTaxRate = errors.New("no tax rate is configured for this invoice")

// invoices lists invoice numbers. One invoice fails on its first attempt, so a redrive resolves it.
func invoices(schema string) projection.Projection {
	table := pgx.Identifier{viewSchema(schema), "invoices"}.Sanitize()
	return projection.Projection{
		Name: "invoices", Version: 1, ForeignTables: true, Events: order.Events, StoreSchema: schema,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+table+" (number text PRIMARY KEY, order_id text NOT NULL)")
			return err
		},
		Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[order.Invoiced]) error {
				if e.Stream.ID == deadLetterOrder && projection.Attempt(ctx) == 1 {
					return errTaxRate
				}
				_, err := tx.Exec(ctx, "INSERT INTO "+table+" VALUES ($1, $2)", e.Payload.Number, e.Stream.ID)
				return err
			}),
		},
	}
}

func classify(err error) eventstore.FailureKind {
	if errors.Is(err, errTaxRate) {
		return eventstore.Permanent
	}
	return eventstore.Transient
}
