package window_test

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// The App sums the payments of each shop per hour.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		type Paid struct {
			Shop  string
			At    time.Time
			Cents int64
		}
		events := eventstore.NewCatalog(eventstore.TypeOf[Paid]("order.paid"))

		revenue := window.New(window.Config[int64]{
			Name: "revenue", Version: 1, Events: events, Windows: window.Tumbling(time.Hour), MaxDelay: time.Minute,
			Folds: []window.Fold[int64]{window.On(
				func(e projection.Event[Paid]) (string, time.Time) { return e.Payload.Shop, e.Payload.At },
				func(sum int64, e projection.Event[Paid]) (int64, error) { return sum + e.Payload.Cents, nil })},
		})

		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		orders := daybook.Aggregate(app, aggregate.Define("order", func(_, e Paid) Paid { return e }, events))
		app.Project(revenue)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			nine := time.Date(2025, 3, 1, 9, 0, 0, 0, time.UTC)
			result, err := orders.Handle(ctx, "42", func(Paid) ([]Paid, error) {
				return []Paid{{"tea", nine, 300}, {"tea", nine.Add(20 * time.Minute), 200}, {"tea", nine.Add(time.Hour), 700}}, nil
			})
			if err != nil {
				return err
			}
			for row, err := range revenue.Range(ctx, pool, "tea", nine, nine.Add(2*time.Hour), projection.AtLeast(result.Token), projection.Within(time.Minute)) {
				if err != nil {
					return err
				}
				fmt.Println(row.Start.UTC().Format("15:04"), row.Value)
			}
			return nil
		})
	})
	// Output:
	// 09:00 500
	// 10:00 700
}
