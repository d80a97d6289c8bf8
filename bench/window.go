package main

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// windowKeys gives 20 events per row, as in the group rebuild.
const windowKeys = 180

// keyAndTime dates events about one second apart, out of order by up to 30 seconds.
func keyAndTime(e projection.Event[posted]) (string, time.Time) {
	n := e.Position.Ordinal()
	return accountOf(e, windowKeys), time.Unix(1e9+n-n%7*5, 0).UTC()
}

func hourlyWindows(name string, catalog *eventstore.Catalog) projection.Definition {
	return window.New(window.Config[int64]{
		Name: name, Version: 1, Events: catalog, Windows: window.Tumbling(time.Hour), MaxDelay: time.Minute,
		Folds: []window.Fold[int64]{window.On(keyAndTime,
			func(sum int64, e projection.Event[posted]) (int64, error) { return sum + e.Payload.Cents, nil })},
	})
}

func hourlyView(name string, catalog *eventstore.Catalog) projection.Definition {
	type hour struct {
		Key         string
		WindowStart time.Time
	}
	return projection.View[hour, int64]{
		Name: name, Version: 1, Events: catalog,
		Folds: []projection.Fold[hour, int64]{projection.On(
			func(e projection.Event[posted]) hour {
				key, at := keyAndTime(e)
				return hour{key, at.Truncate(time.Hour)}
			},
			func(sum int64, e projection.Event[posted]) int64 { return sum + e.Payload.Cents })},
	}
}

// windowFigures compares tumbling windows with a view that computes the same sums.
func windowFigures(ctx context.Context, e *env) ([]figure, error) {
	catalog := eventstore.NewCatalog(postedType)
	if err := fillLog(ctx, e, catalog, logEvents); err != nil {
		return nil, err
	}
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	heaps := map[string][]float64{}
	build := func(name string, define func(string, *eventstore.Catalog) projection.Definition, events int) side {
		return side{name, func() (float64, error) {
			rate, heap, err := buildHourly(ctx, e, store, define(fmt.Sprint(name, len(heaps[name])), catalog), events)
			heaps[name] = append(heaps[name], heap)
			return rate, err
		}}
	}
	rates, err := compare("events/s",
		build("tumbling", hourlyWindows, logEvents), build("view", hourlyView, logEvents), build("tenth", hourlyWindows, logEvents/10))
	if err != nil {
		return nil, err
	}
	fmt.Printf("  peak heap in MiB: tumbling %.1f, view %.1f, tenth %.1f\n", median(heaps["tumbling"]), median(heaps["view"]), median(heaps["tenth"]))
	return []figure{
		newFigure("window", "tumbling, 1,000,000 events", "", "a view with the same rows", 0.6, true, divide(rates[0], rates[1])),
		newFigure("window", "peak heap at 1,000,000 events", "×", "100,000 events", 1.25, false, divide(heaps["tumbling"], heaps["tenth"])),
	}, nil
}

// buildHourly builds p from the first events of the log and checks every row. It returns events per second and the peak heap.
func buildHourly(ctx context.Context, e *env, store *pgstore.Store, p projection.Definition, events int) (rate, heap float64, err error) {
	var took time.Duration
	heap = peakHeap(func() { took, err = timeBuild(ctx, e, store, p, events) })
	if err != nil {
		return 0, 0, err
	}
	var wrong int
	err = e.pool.QueryRow(ctx, `
		WITH expected (key, window_start, want) AS (
			SELECT (n % $2)::text, to_timestamp((1000000000 + n - n % 7 * 5) / 3600 * 3600), count(*) FROM generate_series(1, $1::int) n GROUP BY 1, 2)
		SELECT count(*) FROM expected FULL JOIN readmodels.`+p.ConsumerRef().Name+` USING (key, window_start) WHERE value IS DISTINCT FROM want`,
		events, windowKeys).Scan(&wrong)
	if err == nil && wrong > 0 {
		err = fmt.Errorf("%d rows differ from the sums computed in SQL", wrong)
	}
	return float64(events) / took.Seconds(), heap, err
}
