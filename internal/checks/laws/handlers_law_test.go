package laws

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

type (
	handlersMoved struct{ Region int }
	handlersSold  struct{ Customer string }
	handlersSale  = projection.Event[handlersSold]
)

var (
	handlersMoves     = eventstore.NewCatalog(eventstore.TypeOf[handlersMoved]("customer.moved"))
	handlersSales     = eventstore.NewCatalog(eventstore.TypeOf[handlersSold]("sale.made"))
	handlersCustomers = aggregate.Define("customer", func(_ int, e handlersMoved) int { return e.Region }, handlersMoves)
	handlersTills     = aggregate.Define("till", func(n int, _ handlersSold) int { return n + 1 }, handlersSales)
)

// handlersShop is an App whose customers move between regions.
type handlersShop struct {
	*daybook.App
	customers *aggregate.Repository[int, handlersMoved]
	tills     *aggregate.Repository[int, handlersSold]
}

func newHandlersShop(t *testing.T, app *daybook.App) handlersShop {
	t.Cleanup(app.Close)
	return handlersShop{app, daybook.Aggregate(app, handlersCustomers), daybook.Aggregate(app, handlersTills)}
}

func (s handlersShop) move(t *testing.T, customer string, region int) {
	_, err := s.customers.Handle(t.Context(), customer, func(int) ([]handlersMoved, error) { return []handlersMoved{{region}}, nil })
	livetest.Check(t, err)
}

func (s handlersShop) sell(t *testing.T, customer string) {
	_, err := s.tills.Handle(t.Context(), customer, func(int) ([]handlersSold, error) { return []handlersSold{{customer}}, nil })
	livetest.Check(t, err)
}

// regionRead returns the region of a sale's customer.
type regionRead func(context.Context, pgx.Tx, handlersSale) (int, error)

// handlersProjection stores the result of read for each sale, in a table of its name.
func handlersProjection(name string, read regionRead) projection.Projection {
	var mu sync.Mutex
	row := map[string]int{} // each statement must keep the contents that it was queued with
	return projection.Projection{
		Name: name, Version: 1, Events: handlersSales, Tables: []string{name},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (position bigint, sale jsonb)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e handlersSale) error {
			region, err := read(ctx, tx, e)
			mu.Lock()
			defer mu.Unlock()
			row["region"] = region
			projection.Queue(ctx, "INSERT INTO "+name+" VALUES ($1, $2)", e.Position.Ordinal(), row)
			return err
		})},
	}
}

func regionsSQL(name string) string {
	return "SELECT (sale ->> 'region')::int FROM readmodels." + name + " ORDER BY position"
}

// reads returns the ways in which a handler can read another stream.
func (s handlersShop) reads() map[string]regionRead {
	load := func(options func(handlersSale) []aggregate.LoadOption) regionRead {
		return func(ctx context.Context, _ pgx.Tx, e handlersSale) (int, error) {
			loaded, err := s.customers.Load(ctx, e.Payload.Customer, options(e)...)
			return loaded.State, err
		}
	}
	last := func(e handlersSale, events func(func(eventstore.RecordedEvent, error) bool)) (region int, _ error) {
		for recorded, err := range events {
			if err != nil {
				return 0, err
			}
			if recorded.Stream == handlersCustomers.Stream(e.Payload.Customer) {
				moved, err := handlersMoves.Decode(recorded)
				if err != nil {
					return 0, err
				}
				region = moved.(handlersMoved).Region
			}
		}
		return region, nil
	}
	return map[string]regionRead{
		"plain":       load(func(handlersSale) []aggregate.LoadOption { return nil }),
		"from_events": load(func(handlersSale) []aggregate.LoadOption { return []aggregate.LoadOption{aggregate.FromEvents()} }),
		"as_of": load(func(e handlersSale) []aggregate.LoadOption {
			return []aggregate.LoadOption{aggregate.AsOf(e.RecordedAt.AddDate(1, 0, 0))}
		}),
		"stream": func(ctx context.Context, _ pgx.Tx, e handlersSale) (int, error) {
			return last(e, s.Store().ReadStream(ctx, handlersCustomers.Stream(e.Payload.Customer), eventstore.Range{}))
		},
		"whole_log": func(ctx context.Context, _ pgx.Tx, e handlersSale) (int, error) {
			return last(e, s.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}))
		},
	}
}

// Law 3 for handlers that read another stream. Their workers start only after the first sales, so they lag.
func TestHandlersEqualTheirModelAndRebuild(t *testing.T) {
	check(t, 30, func(r *rapid.T) {
		customers := rapid.SliceOfN(rapid.SampledFrom([]string{"ann", "bob"}), 6, 12).Draw(r, "customers")
		lag := rapid.IntRange(3, len(customers)).Draw(r, "sales before the start")
		segments := rapid.IntRange(1, 3).Draw(r, "segments")
		loads := rapid.SampledFrom([]projection.LoadTime{0, projection.AtEvent}).Draw(r, "loads")
		effects := rapid.SampledFrom([]projection.Start{0, projection.FromNow, projection.FromBeginning}).Draw(r, "effects")
		passed := t.Run("program", func(t *testing.T) {
			pool := pgtest.New(t)
			s := newHandlersShop(t, daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns}))
			var names []string
			for name, read := range s.reads() {
				p := handlersProjection(name, read)
				p.Segments, p.Loads, p.Effects = segments, loads, effects
				s.Project(p)
				names = append(names, name)
			}
			livetest.Check(t, s.Migrate(t.Context()))
			regions := map[string]int{}
			var want []int
			for n, customer := range customers {
				s.sell(t, customer)
				want, regions[customer] = append(want, regions[customer]), n+1
				if s.move(t, customer, n+1); n+1 == lag {
					apptest.Start(t, s.App)
				}
			}
			beforeAndAfterRebuild(t, s.App, pool, names, func(when string) {
				for _, name := range names {
					if got := livetest.QueryColumn[int](t, pool, regionsSQL(name)); !slices.Equal(got, want) {
						t.Errorf("%s, %s: got the regions %v, want %v", name, when, got, want)
					}
				}
			})
		})
		if !passed {
			r.Fatalf("the law fails for %q", customers)
		}
	})
}
