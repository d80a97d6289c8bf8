package projection_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Demand is the row of one article.
type Demand struct{ Pieces int64 }

var demand = projection.View[string, Demand]{
	Name: "demand", Version: 1, Events: orderEvents,
	Indexes: [][]string{{"pieces"}},
	Folds: []projection.Fold[string, Demand]{projection.On(
		func(e projection.Event[Ordered]) string { return e.Payload.Article },
		func(d Demand, e projection.Event[Ordered]) Demand { return Demand{d.Pieces + e.Payload.Pieces} })},
}

// withDemand runs the view, places three orders and passes their token to read.
func withDemand(read func(context.Context, shop, eventstore.Token) error) {
	withShop(projection.Config{}, demand, func(ctx context.Context, s shop) (err error) {
		var token eventstore.Token
		for _, o := range []Ordered{{"apple", 3}, {"pear", 7}, {"plum", 5}} {
			if token, err = s.order(ctx, "ada", o.Article, o.Pieces); err != nil {
				return err
			}
		}
		return read(ctx, s, token)
	})
}

func ExampleView_Find() {
	withDemand(func(ctx context.Context, s shop, token eventstore.Token) error {
		query := projection.Query{OrderBy: []string{"pieces"}, Descending: true, Limit: 2}
		for {
			page, err := demand.Find(ctx, s.pool, query, projection.AtLeast(token))
			if err != nil {
				return err
			}
			fmt.Println(page.Rows)
			if query.After = page.Next; query.After == "" {
				return nil
			}
		}
	})
	// Output:
	// [{pear {7}} {plum {5}}]
	// [{apple {3}}]
}

// A reader that uses database/sql with the pgx driver waits for a token on one of its own connections.
func ExampleWaiter_databaseSQL() {
	totalPieces := func(ctx context.Context, db *sql.DB, token eventstore.Token) (total int64, err error) {
		conn, err := db.Conn(ctx)
		if err != nil {
			return 0, err
		}
		defer conn.Close()
		err = conn.Raw(func(driver any) error {
			waiter := projection.NewWaiter(driver.(*stdlib.Conn).Conn(), projection.WaiterConfig{})
			return waiter.WaitFor(ctx, token, demand)
		})
		if err != nil {
			return 0, err
		}
		err = conn.QueryRowContext(ctx, "SELECT sum(pieces) FROM readmodels.demand").Scan(&total)
		return total, err
	}

	withDemand(func(ctx context.Context, s shop, token eventstore.Token) error {
		db := stdlib.OpenDBFromPool(s.pool) // or sql.Open("pgx", url)
		defer db.Close()
		total, err := totalPieces(ctx, db, token)
		fmt.Println(total)
		return err
	})
	// Output: 15
}

func ExampleRange() {
	withDemand(func(ctx context.Context, s shop, token eventstore.Token) error {
		for _, where := range []map[string]any{
			{"pieces": projection.Range{Min: 3, Below: 7}},
			{"key": projection.In("apple", "pear", "quince")},
			{"key": projection.Prefix("p")},
		} {
			page, err := demand.Find(ctx, s.pool, projection.Query{Where: where, OrderBy: []string{"-pieces"}}, projection.AtLeast(token))
			if err != nil {
				return err
			}
			fmt.Println(page.Rows)
		}
		return nil
	})
	// Output:
	// [{plum {5}} {apple {3}}]
	// [{pear {7}} {apple {3}}]
	// [{pear {7}} {plum {5}}]
}
