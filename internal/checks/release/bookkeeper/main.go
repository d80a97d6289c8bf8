// Command bookkeeper fills a new store with the entries of several tenants, and ends when its read models have caught up.
// The test of the upgrade of tenants builds it against 0171b5ee, so it may use only that API. DAYBOOK_DATABASE_URL names
// its database. Standard input is a JSON object with the entries of each tenant.
package main

import (
	"context"
	"encoding/json"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/checks/release/bookkeeper/books"
)

func main() {
	var journals map[string][][]books.Posted
	check(json.NewDecoder(os.Stdin).Decode(&journals))

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
	check(err)
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Tenants: true})
	defer app.Close()
	books.Register(app)
	check(app.Migrate(ctx))
	check(app.Run(ctx, func(ctx context.Context) error {
		for tenant, journal := range journals {
			check(app.Tenants().Add(ctx, tenant))
			for _, entry := range journal {
				_, err := books.Post(ctx, app, tenant, entry)
				check(err)
			}
		}
		return app.WaitIdle(ctx)
	}))
}

// check panics, so that the test's output shows the failing line.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
