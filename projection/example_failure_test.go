package projection_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
)

// Ordered records an order for a number of pieces of an article.
type Ordered struct {
	Article string
	Pieces  int64
}

var (
	orderEvents = eventstore.NewCatalog(eventstore.TypeOf[Ordered]("order.ordered"))
	errUnknown  = errors.New("unknown article")
)

// picking returns a projection that lists the articles to pick. It fails on "quince" until known is true.
func picking(known *atomic.Bool) projection.Projection {
	return projection.Projection{
		Name: "picking", Version: 1, ForeignTables: true, Events: orderEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE picks (n bigint GENERATED ALWAYS AS IDENTITY, pick text)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Ordered]) error {
			if e.Payload.Article == "quince" && !known.Load() {
				return fmt.Errorf("order %s: %w", e.Stream.ID, errUnknown)
			}
			_, err := tx.Exec(ctx, "INSERT INTO picks (pick) VALUES ($1)", fmt.Sprint(e.Payload.Pieces, " ", e.Payload.Article, " for ", e.Stream.ID))
			return err
		})},
	}
}

// shop is a running App on a temporary database.
type shop struct {
	*daybook.App
	pool *pgxpool.Pool
}

// withShop runs p with cfg until f returns.
func withShop(cfg projection.Config, p projection.Definition, f func(ctx context.Context, s shop) error) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{Projections: cfg})
		app.Project(p)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error { return f(ctx, shop{app, pool}) })
	})
}

// order appends an event to the customer's stream and returns its token.
func (s shop) order(ctx context.Context, customer, article string, pieces int64) (eventstore.Token, error) {
	event, err := orderEvents.Encode(Ordered{article, pieces})
	if err != nil {
		return eventstore.Token{}, err
	}
	r, err := s.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("order", customer), eventstore.AnyVersion, event))
	return r.Token, err
}

func (s shop) printPicks(ctx context.Context) error {
	rows, err := s.pool.Query(ctx, "SELECT pick FROM picks ORDER BY n")
	if err != nil {
		return err
	}
	picks, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, pick := range picks {
		fmt.Println(pick)
	}
	return err
}

// A classifier decides which errors are permanent and which indicate an outage. Other errors are retried.
func ExampleConfig_classify() {
	cfg := projection.Config{Classify: func(err error) eventstore.FailureKind {
		if errors.Is(err, errUnknown) {
			return eventstore.Permanent // parked at the first attempt
		}
		return eventstore.Transient
	}}
	withShop(cfg, picking(new(atomic.Bool)), func(ctx context.Context, s shop) error {
		bad, err := s.order(ctx, "ada", "quince", 3)
		if err != nil {
			return err
		}
		good, err := s.order(ctx, "bob", "pear", 2)
		if err != nil {
			return err
		}
		waiter := projection.NewWaiter(s.pool, projection.WaiterConfig{})
		fmt.Println("bob:", waiter.WaitFor(ctx, good, picking(nil)))
		var parked *projection.ParkedError
		if errors.As(waiter.WaitFor(ctx, bad, picking(nil)), &parked) {
			fmt.Println("ada:", parked.Sequence, "is", parked.State, "- ask again in", parked.RetryAfter(time.Now()))
		}
		h := s.Health(ctx)
		fmt.Println("ready:", h.Ready, h.State)
		return s.printPicks(ctx)
	})
	// Output:
	// bob: <nil>
	// ada: order-ada is parked - ask again in 1m0s
	// ready: true degraded
	// 2 pear for bob
}

// A failed event becomes a dead letter and blocks the later events of its stream. After the cause is fixed, a redrive
// applies them all in order.
func ExampleParkedError() {
	var known atomic.Bool
	p := picking(&known)
	withShop(projection.Config{Attempts: 1}, p, func(ctx context.Context, s shop) error {
		var last eventstore.Token
		for _, o := range []Ordered{{"apple", 1}, {"quince", 3}, {"pear", 2}} {
			var err error
			if last, err = s.order(ctx, "ada", o.Article, o.Pieces); err != nil {
				return err
			}
		}
		waiter := projection.NewWaiter(s.pool, projection.WaiterConfig{})
		var parked *projection.ParkedError
		fmt.Println(errors.As(waiter.WaitFor(ctx, last, p), &parked), parked.Sequence, parked.State)
		if err := s.printPicks(ctx); err != nil {
			return err
		}

		known.Store(true)
		letters, err := s.DeadLetters()
		if err != nil {
			return err
		}
		plan, err := letters.Redrive(ctx, deadletter.One(parked.Letter), deadletter.Options{Actor: "ann", Reason: "quinces have a shelf now"})
		if err != nil {
			return err
		}
		for errors.Is(waiter.WaitFor(ctx, last, p), projection.ErrParked) { // the worker polls for redrives once a second
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
		plan, err = letters.Plan(ctx, plan.ID)
		fmt.Println("the plan:", plan.Succeeded, "succeeded", err)
		return s.printPicks(ctx)
	})
	// Output:
	// true order-ada parked
	// 1 apple for ada
	// the plan: 1 succeeded <nil>
	// 1 apple for ada
	// 3 quince for ada
	// 2 pear for ada
}

// With Stop, an event that keeps failing stops the whole projection.
func ExampleOnFailure() {
	cfg := projection.Config{OnFailure: projection.Stop, Attempts: 2}
	withShop(cfg, picking(new(atomic.Bool)), func(ctx context.Context, s shop) error {
		for _, o := range []struct{ customer, article string }{{"ada", "apple"}, {"ada", "quince"}} {
			if _, err := s.order(ctx, o.customer, o.article, 1); err != nil {
				return err
			}
		}
		last, err := s.order(ctx, "bob", "pear", 1)
		if err != nil {
			return err
		}
		err = projection.NewWaiter(s.pool, projection.WaiterConfig{}).WaitFor(ctx, last, picking(nil))
		var stopped *projection.StoppedError
		fmt.Println(errors.As(err, &stopped), stopped.State)
		return s.printPicks(ctx)
	})
	// Output:
	// true stopped
	// 1 apple for ada
}
