// Package sagaturns runs the sagas of a program that is built twice, so that its builds can take turns. It uses only the
// public API. Each order of the parent is a number of sagas, and the answer is the seconds that they took.
package sagaturns

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/bench/child"
)

const callers = 32

// Place is the command that starts a saga. Its target is the number of the order.
type Place struct{}

// run places the orders from first up to end, and waits until their sagas have ended.
func run(ctx context.Context, app *daybook.App, first, end int) error {
	var sending errgroup.Group
	sending.SetLimit(callers)
	for n := first; n < end; n++ {
		sending.Go(func() error {
			_, err := app.Send(ctx, fmt.Sprintf("%08d", n), Place{})
			return err
		})
	}
	if err := sending.Wait(); err != nil {
		return err
	}
	return app.WaitIdle(ctx)
}

// Serve runs an App in the schema SCHEMA of the database DATABASE_URL, until its parent stops it. register must add a
// handler of [Place].
func Serve(ctx context.Context, register func(*daybook.App)) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Schema: os.Getenv("SCHEMA"), Logger: slog.New(slog.DiscardHandler)})
	register(app)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return app.Run(ctx) })
	group.Go(func() error {
		defer stop()
		done := 0
		return child.Serve(func(orders int) (float64, error) {
			start := time.Now()
			err := run(ctx, app, done, done+orders)
			done += orders
			return time.Since(start).Seconds(), err
		})
	})
	return group.Wait()
}
