package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
)

// A command in the application's transaction commits or rolls back with the application's rows.
func ExampleApp_WithSQLTx() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()
	db := stdlib.OpenDBFromPool(pool) // or sql.Open("pgx", url)
	defer db.Close()
	if _, err := db.ExecContext(ctx, "CREATE TABLE invoices (buyer text)"); err != nil {
		log.Fatal(err)
	}

	app := daybook.New(pool, daybook.Config{Strict: true})
	defer app.Close()
	daybook.Command(app, "ticket.sell", daybook.Aggregate(app, TicketType), SellTicket.Decide)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	sell := func(ticket, buyer string) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, "INSERT INTO invoices (buyer) VALUES ($1)", buyer); err != nil {
			return err
		}
		if _, err := app.WithSQLTx(tx).Send(ctx, ticket, SellTicket{Buyer: buyer}); err != nil {
			return err
		}
		return tx.Commit()
	}
	fmt.Println("ada:", sell("a1", "ada"))
	fmt.Println("bob:", sell("a1", "bob"))

	var buyers string
	if err := db.QueryRowContext(ctx, "SELECT string_agg(buyer, ', ') FROM invoices").Scan(&buyers); err != nil {
		log.Fatal(err)
	}
	fmt.Println("invoices:", buyers)
	// Output:
	// ada: <nil>
	// bob: sold out
	// invoices: ada
}
