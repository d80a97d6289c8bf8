// Command backfill imports new rows with App.Import. Each order is a number of rows, and its answer is their rate a second.
// The benchmark builds it with this tree and with the latest release.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/eventstore"
)

type opened struct {
	Name  string
	Cents int64
}

var accountType = aggregate.Define("account", func(_ int64, e opened) int64 { return e.Cents }, eventstore.NewCatalog(eventstore.TypeOf[opened]("account.opened")))

func main() { child.Main(serve) }

func serve() error {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DAYBOOK_DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	defer app.Close()
	daybook.Aggregate(app, accountType)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	var last int64
	return child.Serve(func(rows int64) (float64, error) {
		start := time.Now()
		result, err := app.Import(ctx, func(yield func(eventstore.Event[any], error) bool) {
			for range rows {
				last++
				id := strconv.FormatInt(last, 10)
				if !yield(eventstore.Event[any]{Stream: accountType.Stream(id), Version: 1, Payload: opened{"customer " + id, last}}, nil) {
					return
				}
			}
		}, daybook.ImportOptions{})
		if err == nil && result.Imported != rows {
			err = fmt.Errorf("imported %d of %d rows", result.Imported, rows)
		}
		return float64(rows) / time.Since(start).Seconds(), err
	})
}
