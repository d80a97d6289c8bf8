package outbox_test

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// An event and its notification email are written in one transaction.
func ExampleEnqueue_append() {
	place := func(ctx context.Context, pool *pgxpool.Pool, app *daybook.App, order eventstore.StreamID, placed eventstore.EventData) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := app.WithTx(tx).Append(ctx, eventstore.To(order, eventstore.NoStream, placed)); err != nil {
				return err
			}
			return outbox.Enqueue(ctx, tx, outbox.Message{ // the stream ID as key orders it after the event
				Topic: "mail", Key: order.String(), Type: "mail.order-placed", Data: []byte(order.ID),
			})
		})
	}
	_ = place
}
