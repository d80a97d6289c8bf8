package projection_test

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/projection"
)

func ExampleContains() {
	// region view
	customers := projection.View[string, Customer]{
		Name: "customers", Version: 1, Events: orderEvents,
		Folds:   []projection.Fold[string, Customer]{projection.On(projection.ByStream, Customer.ordered)},
		Indexes: [][]string{{"articles[]"}},
	}
	// endregion
	withShop(projection.Config{}, customers, func(ctx context.Context, s shop) error {
		pool := s.pool
		token, err := s.order(ctx, "ada", "Tea", 2)
		if err != nil {
			return err
		}
		// region find
		q := projection.Query{Where: map[string]any{"articles": projection.Contains("Tea")}, Limit: 20}
		page, err := customers.Find(ctx, pool, q, projection.AtLeast(token))
		// endregion
		fmt.Println(page.Rows)
		return err
	})
	// Output: [{ada {[Tea]}}]
}
