package docs

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/outbox"
)

// These snippets are compiled but not run. The packages daybook and aggregate test the same calls.

func _(ctx context.Context, app *daybook.App, resources *aggregate.Repository[string, HolderChanged], from, to, trip string) error {
	// region transact
	_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
		if err := resources.In(w, from).Decide(Release{trip}.Decide); err != nil {
			return err
		}
		return resources.In(w, to).Decide(Reserve{trip}.Decide)
	})
	// endregion
	return err
}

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
