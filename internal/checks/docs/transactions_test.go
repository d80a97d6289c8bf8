package docs

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/outbox"
)

// This snippet is compiled but not run. Package daybook tests the same calls.
func _(ctx context.Context, pool *pgxpool.Pool, app *daybook.App, address string) error {
	// region enqueue
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "INSERT INTO invitations (address) VALUES ($1)", address); err != nil {
			return err
		}
		return app.WithTx(tx).Publish(ctx, outbox.Message{Topic: "mail", Key: address, Type: "mail.invite", Data: []byte(address)})
	})
	// endregion
	return err
}
