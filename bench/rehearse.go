package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// rehearsalFigures compares a rehearsal of one view and its aggregate with a rebuild of that view.
func rehearsalFigures(ctx context.Context, r rebuilds, n int) ([]figure, error) {
	view := r.view("balances", 1, n/20)
	app, err := r.deploy(ctx, aggregate.Define("account", ownerBalance.add, r.catalog), view, n)
	if err != nil {
		return nil, err
	}
	defer app.Close()
	var version int
	times, err := compare("ms",
		side{"rehearsal", func() (float64, error) {
			start := time.Now()
			err := rehearse(ctx, app, n/20)
			return float64(time.Since(start).Milliseconds()), err
		}},
		side{"rebuild", func() (float64, error) {
			version++
			rate, err := r.rate(ctx, r.view("rebuilt", version, n/20), n, n/20)
			return 1000 * float64(n) / rate, err
		}})
	if err != nil {
		return nil, err
	}
	heap := peakHeap(func() { err = rehearse(ctx, app, n/20) })
	if err != nil {
		return nil, err
	}
	streamsHeap, err := r.heapOfManyStreams(ctx, n)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("rebuild", fmt.Sprintf("time of a rehearsal, %d events", n), "×", "a rebuild of the same view", 1.5, false, divide(times[0], times[1])),
		newFigure("rebuild", fmt.Sprintf("peak heap of a rehearsal, %d events", n), " MiB", "", 256, false, []float64{heap}),
		newFigure("rebuild", fmt.Sprintf("peak heap of a rehearsal, %d streams and rows", n), " MiB", "", 256, false, []float64{streamsHeap}),
	}, nil
}

// heapOfManyStreams adds n streams of one event to a log of n events, and rehearses them with a view that has a row for each.
func (r rebuilds) heapOfManyStreams(ctx context.Context, n int) (float64, error) {
	catalog := eventstore.NewCatalog(eventstore.TypeOf[posted]("card.posted"))
	for _, sql := range []string{
		`INSERT INTO daybook.streams (stream_id, version, partition) SELECT 'card-' || position, 1, position % 64 FROM daybook.events`,
		`INSERT INTO daybook.events (position, version, id, partition, stream_id, type, content_type, data)
		 SELECT nextval('daybook.log_position'), 1, gen_random_uuid(), position % 64, 'card-' || position, 'card.posted', content_type, data
		   FROM daybook.events`,
		`VACUUM ANALYZE daybook.events`,
	} {
		if _, err := r.pool.Exec(ctx, sql); err != nil {
			return 0, err
		}
	}
	view := projection.View[string, ownerBalance]{
		Name: "cards", Version: 1, Events: catalog,
		Folds: []projection.Fold[string, ownerBalance]{projection.On(projection.ByStream,
			func(b ownerBalance, e projection.Event[posted]) ownerBalance { return b.add(e.Payload) })},
	}
	app, err := r.deploy(ctx, aggregate.Define("card", ownerBalance.add, catalog), view, 2*n)
	if err != nil {
		return 0, err
	}
	defer app.Close()
	start := time.Now()
	heap := peakHeap(func() { err = rehearse(ctx, app, n) })
	fmt.Printf("  rehearsal of %d streams and rows: %s\n", n, time.Since(start).Round(time.Millisecond))
	return heap, err
}

// deploy migrates an App with an aggregate and a view, and builds the view from the first events of the log.
func (r rebuilds) deploy(ctx context.Context, typ *aggregate.Type[ownerBalance, posted], view projection.Definition, events int) (*daybook.App, error) {
	app := daybook.New(r.pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	daybook.Aggregate(app, typ)
	app.Project(view)
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	_, err := timeBuild(ctx, r.env, r.store, view, events)
	return app, err
}

// rehearse fails unless the rehearsal has checked that many rows and streams, and found no problem.
func rehearse(ctx context.Context, app *daybook.App, want int) error {
	report, err := app.Rehearse(ctx)
	if err = errors.Join(err, report.Err()); err != nil {
		return fmt.Errorf("%w\n%s", err, report)
	}
	checked := map[string]int{}
	for _, part := range report.Parts {
		checked[part.Kind] += int(part.Checked)
	}
	if checked["view"] != want || checked["aggregate"] != want {
		return fmt.Errorf("want %d rows and streams, got:\n%s", want, report)
	}
	return nil
}
