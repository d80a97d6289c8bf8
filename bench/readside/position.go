package readside

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

const (
	moveCount = 20_000
	// movesPerSale shares no factor with the number of customers, so that every customer has sales.
	movesPerSale = 3
	saleCount    = moveCount / movesPerSale
)

type (
	customer struct{ Region int }
	moved    struct{ Region int }
	// sold has the region that the handler must find.
	sold struct {
		Customer   string
		WantRegion int
	}
)

var (
	movedType    = eventstore.TypeOf[moved]("customer.moved")
	shopEvents   = eventstore.NewCatalog(movedType, eventstore.TypeOf[sold]("sale.sold"))
	customerType = aggregate.Define("customer", func(_ customer, e moved) customer { return customer(e) }, eventstore.NewCatalog(movedType))
)

// shop is a log in which the customers take turns to move. The last one who moved buys something.
type shop struct {
	pool      *pgxpool.Pool
	customers int
	version   int // of the projection
}

// AtPosition compares rebuilds of a projection whose handler loads long streams and short ones.
func AtPosition(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	var sides []ledger.Side
	for _, length := range []int{10_000, 100} {
		pool, err := rig.Database()
		if err != nil {
			return nil, err
		}
		s := &shop{pool: pool, customers: moveCount / length}
		if err := s.fill(ctx); err != nil {
			return nil, err
		}
		sides = append(sides, ledger.Side{Name: fmt.Sprintf("streams of %d events", length), Measure: func() (float64, error) { return s.rebuild(ctx) }})
	}
	rates, err := rig.Compare("sales/s", sides...)
	if err != nil {
		return nil, err
	}
	return []ledger.Result{{
		Name: "rebuild rate with AtPosition, " + sides[0].Name, Against: sides[1].Name,
		Bound: 0.5, Rounds: ratios(rates[0], rates[1]),
	}}, nil
}

func (s *shop) fill(ctx context.Context) error {
	var log []seedEvent
	for n := range moveCount {
		id := strconv.Itoa(n % s.customers)
		log = append(log, seedEvent{eventstore.NewStreamID("customer", id), n/s.customers + 1, moved{n}})
		if (n+1)%movesPerSale == 0 {
			log = append(log, seedEvent{eventstore.NewStreamID("sale", strconv.Itoa(n)), 1, sold{id, n}})
		}
	}
	app := newApp(s.pool)
	defer app.Close()
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	if err := seed(ctx, app, shopEvents, 0, len(log), func(n int) seedEvent { return log[n] }); err != nil {
		return err
	}
	return settle(ctx, s.pool)
}

func sales(version int, customers *aggregate.Repository[customer, moved]) projection.Projection {
	return projection.Projection{
		Name: "sales", Version: version, Events: shopEvents, Tables: []string{"sales"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE sales (id text PRIMARY KEY, region int, want_region int)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[sold]) error {
			buyer, err := customers.Load(ctx, e.Payload.Customer, aggregate.AtPosition(e.Position))
			if err != nil {
				return err
			}
			_, err = tx.Exec(ctx, "INSERT INTO sales VALUES ($1, $2, $3)", e.Stream.ID, buyer.State.Region, e.Payload.WantRegion)
			return err
		})},
	}
}

// rebuild builds the next version in a new App, which has no state in memory. It returns sales per second.
func (s *shop) rebuild(ctx context.Context) (rate float64, _ error) {
	s.version++
	app := newApp(s.pool)
	defer app.Close()
	app.Project(sales(s.version, daybook.Aggregate(app, customerType)))
	if err := app.Migrate(ctx); err != nil {
		return 0, err
	}
	err := app.Run(ctx, func(ctx context.Context) error {
		start := time.Now()
		err := app.WaitIdle(ctx)
		rate = saleCount / time.Since(start).Seconds()
		return err
	})
	if err != nil {
		return 0, err
	}
	var right int
	sql := fmt.Sprintf("SELECT count(*) FROM sales_v%d.sales WHERE region = want_region", s.version)
	if err := s.pool.QueryRow(ctx, sql).Scan(&right); err != nil {
		return 0, err
	}
	if right != saleCount {
		return 0, fmt.Errorf("%d of %d sales have the right region", right, saleCount)
	}
	return rate, nil
}
