// Package tenants measures the cost of many tenants in one store, the fairness between them, and the gain from shards.
package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// Side is one contestant. Measure runs a round.
type Side struct {
	Name    string
	Measure func() (float64, error)
}

// Compare measures two sides alternately, and returns their ratio in each round.
type Compare func(title string, own, baseline Side) ([]float64, error)

// Result is a figure with its target.
type Result struct {
	Name, Against string
	Bound         float64
	AtMost        bool
	Rounds        []float64
}

// Entry measures related figures.
type Entry func(context.Context, *contest) ([]Result, error)

// contest holds the resources of an entry.
type contest struct {
	pool    *pgxpool.Pool
	compare Compare
	closers []func() error
}

// Measure runs the entry on the server of pool.
func (entry Entry) Measure(ctx context.Context, pool *pgxpool.Pool, compare Compare) ([]Result, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	c := &contest{pool: pool, compare: compare}
	results, err := entry(ctx, c)
	for _, closer := range slices.Backward(c.closers) {
		err = errors.Join(err, closer())
	}
	return results, err
}

func (c *contest) atEnd(f func()) { c.closers = append(c.closers, func() error { f(); return nil }) }

// start runs an App or Shards until the entry ends.
func (c *contest) start(ctx context.Context, run func(context.Context, ...daybook.Task) error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	c.closers = append(c.closers, func() error { cancel(); return <-ended })
}

// compareWarm warms up the connections and plans of both sides, and compares them.
func (c *contest) compareWarm(title string, own, baseline Side) ([]float64, error) {
	for _, s := range []Side{own, baseline} {
		if _, err := s.Measure(); err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
	}
	return c.compare(title, own, baseline)
}

type (
	addNote struct{ Text string }
	noted   addNote
	shared  struct{} // never appended
)

var (
	config   = daybook.Config{Tenants: true, Logger: slog.New(slog.DiscardHandler)}
	note     = addNote{strings.Repeat("0123456789", 30)}
	events   = eventstore.NewCatalog(eventstore.TypeOf[noted]("notebook.noted"))
	notebook = aggregate.Define("notebook", func(n int, _ noted) int { return n + 1 }, events)
	counts   = projection.View[string, int64]{Name: "counts", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, _ projection.Event[noted]) int64 { return n + 1 }),
	}}
)

// register adds one aggregate, one view and one idle saga.
func register(app *daybook.App) *aggregate.Repository[int, noted] {
	notebooks := daybook.Aggregate(app, notebook)
	daybook.Command(app, "notebook.add_note", notebooks, func(c addNote, _ int) ([]noted, error) { return []noted{noted(c)}, nil })
	app.Project(counts)
	app.Sagas(saga.Define(saga.Process[addNote]{
		Name: "share", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[shared]("notebook.shared")),
		Start: saga.StartOn(func(saga.Event[shared]) addNote { return note }),
		Steps: []saga.Step[addNote]{{Name: "copy", Do: saga.Send(func(c addNote) (string, addNote) { return "copy", c }), Pivot: true}},
	}))
	return notebooks
}

func tenant(n int) string { return "t" + strconv.Itoa(n) }

// awaitView returns when the view includes every commit.
func awaitView(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) error {
	store, err := app.Open(ctx)
	if err != nil {
		return err
	}
	token, err := store.HeadToken(ctx)
	if err != nil {
		return err
	}
	return projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, token, counts)
}

// checkCounts verifies the total number of events in the logs and in the views.
func checkCounts(ctx context.Context, want int64, pools ...*pgxpool.Pool) error {
	var stored, viewed int64
	for _, pool := range pools {
		if err := pool.QueryRow(ctx, "SELECT $1 + (SELECT count(*) FROM daybook.events), $2 + (SELECT sum(value)::bigint FROM readmodels.counts_v1)",
			stored, viewed).Scan(&stored, &viewed); err != nil {
			return err
		}
	}
	if stored != want || viewed != want {
		return fmt.Errorf("the log has %d events and the view counts %d, want %d", stored, viewed, want)
	}
	return nil
}
