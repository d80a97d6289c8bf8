package deadletter_test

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

// Paid is the event of a paid order.
type Paid struct{ Cents int64 }

var (
	shopEvents = eventstore.NewCatalog(eventstore.TypeOf[Paid]("order.paid"))
	errAccount = errors.New("no such account")
)

// withShop runs f on a temporary database with three orders. The projection "bookings" fails for two of them until f
// calls fix.
func withShop(f func(ctx context.Context, letters *deadletter.Letters, fix func()) error) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		var fixed atomic.Bool
		bookings := projection.Projection{Name: "bookings", Version: 1, ForeignTables: true, Events: shopEvents, Handlers: []projection.Handler{
			projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[Paid]) error {
				if e.Payload.Cents < 100 && !fixed.Load() {
					return fmt.Errorf("book %s: %w", e.Stream, errAccount)
				}
				return nil
			}),
		}}
		app := daybook.New(pool, daybook.Config{Projections: projection.Config{Attempts: 1}})
		defer app.Close()
		app.Project(bookings)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		for i, cents := range []int64{50, 500, 60} {
			event, err := shopEvents.Encode(Paid{cents})
			if err != nil {
				return err
			}
			if _, err := app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("order", fmt.Sprint(i+1)), eventstore.NoStream, event)); err != nil {
				return err
			}
		}
		letters, err := app.DeadLetters()
		if err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error { return f(ctx, letters, func() { fixed.Store(true) }) })
	})
}

// poll calls f every 10 ms until it returns true or an error.
func poll(ctx context.Context, f func() (done bool, err error)) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		if done, err := f(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// waitForParked waits until n partition keys are parked.
func waitForParked(ctx context.Context, letters *deadletter.Letters, n int) error {
	return poll(ctx, func() (bool, error) {
		page, err := letters.List(ctx, deadletter.Filter{State: deadletter.Parked})
		return len(page.Letters) == n, err
	})
}

// This example groups the dead letters by cause, fixes the cause and redrives the group. One canary must succeed before
// the rest starts.
func ExampleLetters_Redrive() {
	withShop(func(ctx context.Context, letters *deadletter.Letters, fix func()) error {
		if err := waitForParked(ctx, letters, 2); err != nil {
			return err
		}
		groups, err := letters.Groups(ctx, deadletter.Filter{Consumer: "bookings"})
		if err != nil {
			return err
		}
		for _, g := range groups {
			fmt.Printf("%d dead letters of %s v%d, %s\n", g.Letters, g.Consumer, g.Version, g.Type)
		}
		fix()
		plan, err := letters.Redrive(ctx, deadletter.OfGroup(groups[0].Fingerprint), deadletter.Options{
			Actor: "ops", Reason: "created the missing accounts", Canary: 1, Rate: 100,
		})
		if err != nil {
			return err
		}
		fmt.Printf("%s: %d dead letters\n", plan.State, plan.Items)
		if err := poll(ctx, func() (bool, error) {
			plan, err = letters.Plan(ctx, plan.ID)
			return !plan.Running(), err
		}); err != nil {
			return err
		}
		fmt.Printf("%s: %d succeeded, %d failed\n", plan.State, plan.Succeeded, plan.Failed)
		return nil
	})
	// Output:
	// 2 dead letters of bookings v1, order.paid
	// running: 2 dead letters
	// done: 2 succeeded, 0 failed
}

// This example discards a dead letter, and then undoes the discard.
func ExampleLetters_Discard() {
	withShop(func(ctx context.Context, letters *deadletter.Letters, _ func()) error {
		if err := waitForParked(ctx, letters, 2); err != nil {
			return err
		}
		page, err := letters.List(ctx, deadletter.Filter{Consumer: "bookings", Version: 1, Sequence: "order-3"})
		if err != nil {
			return err
		}
		id := page.Letters[0].ID
		fmt.Println(page.Letters[0].Sequence, page.Letters[0].Error)
		by := deadletter.Options{Actor: "ops", Reason: "test order"}
		if _, err := letters.Discard(ctx, deadletter.One(id), by); err != nil {
			return err
		}
		_, err = letters.Discard(ctx, deadletter.One(id), by)
		fmt.Println(errors.Is(err, deadletter.ErrRefused))
		if err := letters.Undo(ctx, id, deadletter.Options{Actor: "support", Reason: "the order is real"}); err != nil {
			return err
		}
		letter, err := letters.Show(ctx, id)
		if err != nil {
			return err
		}
		fmt.Println(letter.State)
		for _, a := range letter.Actions {
			fmt.Printf("%s by %s: %s\n", a.What, a.Actor, a.Reason)
		}
		return nil
	})
	// Output:
	// order-3 book order-3: no such account
	// true
	// parked
	// discard by ops: test order
	// undo by support: the order is real
}
