package projection_test

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/projection"
)

// Customer is the row of one customer.
type Customer struct{ Articles []string }

func (c Customer) ordered(e projection.Event[Ordered]) Customer {
	return Customer{append(c.Articles, e.Payload.Article)}
}

func ExampleView_Find_search() {
	// region view
	customers := projection.View[string, Customer]{
		Name: "customers", Version: 1, Events: orderEvents,
		Folds:  []projection.Fold[string, Customer]{projection.On(projection.ByStream, Customer.ordered)},
		Search: []string{"key", "articles"},
	}
	// endregion
	withShop(projection.Config{}, customers, func(ctx context.Context, s shop) error {
		pool := s.pool
		token, err := s.order(ctx, "ada", "Crème brûlée", 2)
		if err != nil {
			return err
		}
		// region search
		q := projection.Query{Search: "creme bru", Limit: 20} // finds "Crème brûlée"
		page, err := customers.Find(ctx, pool, q, projection.AtLeast(token))
		if err != nil {
			return err
		}
		total, err := customers.Count(ctx, pool, q)
		// endregion
		fmt.Println(total, page.Rows)
		return err
	})
	// Output: 1 [{ada {[Crème brûlée]}}]
}
