package docs

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// These snippets of docs/guides/tenants.md and docs/guides/row-security.md are compiled, but not run.

func _(pool *pgxpool.Pool) *daybook.App {
	// region config
	app := daybook.New(pool, daybook.Config{Tenants: true})
	// endregion
	return app
}

func _() projection.Handler {
	// region handler
	handler := projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Registered]) error {
		_, err := tx.Exec(ctx, "INSERT INTO plans (tenant, customer, plan) VALUES ($1, $2, $3)",
			e.Metadata.Tenant, e.Payload.Customer, e.Payload.Plan)
		return err
	})
	// endregion
	return handler
}

func _(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) (cents int64, _ error) {
	// region sql
	db := app.SQL(pool)
	err := db.QueryRow(ctx, "SELECT sum(cents) FROM readmodels.balance").Scan(&cents)
	// endregion
	return cents, err
}

func _(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) (pgx.Rows, error) {
	// region all
	rows, err := app.SQL(pool).Query(daybook.AllTenants(ctx), "SELECT tenant, sum(cents) FROM readmodels.balance GROUP BY tenant")
	// endregion
	return rows, err
}
