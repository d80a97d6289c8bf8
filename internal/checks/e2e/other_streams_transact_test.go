package e2e_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestReadsInAUnitOfWorkAreReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	events := eventstore.NewCatalog(eventstore.TypeOf[BuyerMoved]("customer.moved",
		eventstore.Tagged("region", func(e BuyerMoved) string { return e.Region })))
	count := func(n int, _ BuyerMoved) int { return n + 1 }
	customers := daybook.Aggregate(app, aggregate.Define("customer", count, events))
	arrivals := aggregate.NewBoundary("region", count, events)
	transact := func(run func(*aggregate.Work) error) saleHandler {
		return func(ctx context.Context, _ pgx.Tx, _ saleEvent) error {
			_, err := aggregate.Transact(ctx, app.Store(), run)
			return err
		}
	}
	app.Project(
		onSale("boundary", transact(func(w *aggregate.Work) error {
			_, err := arrivals.Read(w, "north")
			return err
		})),
		onSale("member", transact(func(w *aggregate.Work) error {
			_, err := customers.In(w, "ann").State()
			return err
		})),
		onSale("command", transact(func(w *aggregate.Work) error {
			return customers.In(w, "bob").Decide(func(int) ([]BuyerMoved, error) { return []BuyerMoved{{"south"}}, nil })
		})),
		onSale("nothing", transact(func(*aggregate.Work) error { return nil })),
	)
	apptest.Start(t, app)
	livetest.Check(t, appendTo(t.Context(), app, saleType, "1", SaleMade{"ann"}))
	livetest.Check(t, apptest.WaitIdle(t, app))
	stored := func() string { return presentReaders(t, pool) }
	livetest.Eventually(t, "the findings are stored", func() bool { return stored() == "boundary member" }, stored)
}
