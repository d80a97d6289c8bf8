package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/projection"
)

// mirroredApp is a running default App with one view, and perhaps a mirror whose target only counts.
type mirroredApp struct {
	*daybook.App
	sent atomic.Int64
}

func newMirroredApp(e *env, view projection.View[string, ownerBalance], mirrored bool) *mirroredApp {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	a := &mirroredApp{App: daybook.New(e.pool, daybook.Config{Schema: view.StoreSchema, Logger: logger})}
	a.Project(view)
	if mirrored {
		a.Mirror(projection.NewMirror(view.Name, view, func(_ context.Context, batch []projection.Change[string, ownerBalance]) error {
			a.sent.Add(int64(len(batch)))
			return nil
		}))
	}
	return a
}

// balancesIn returns a view in a store of the same name.
func balancesIn(store string) projection.View[string, ownerBalance] {
	add := func(b ownerBalance, e projection.Event[posted]) ownerBalance { return b.add(e.Payload) }
	return projection.View[string, ownerBalance]{
		Name: store, StoreSchema: store, Version: 1, Events: eventstore.NewCatalog(postedType),
		Folds: []projection.Fold[string, ownerBalance]{projection.On(projection.ByStream, add)},
	}
}

// mirrorCommandFigures compares the rates of commands with and without a mirror.
func mirrorCommandFigures(name string, inline bool) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		var sides []side
		for _, store := range []string{"mirrored", "plain"} {
			view := balancesIn(store)
			view.Inline = inline
			app := newMirroredApp(e, view, store == "mirrored")
			accounts := daybook.Aggregate(app.App, aggregate.Define("account", ownerBalance.add, view.Events))
			daybook.Command(app.App, "account.post", accounts, func(c posted, _ ownerBalance) ([]posted, error) { return []posted{c}, nil })
			if err := app.Migrate(ctx); err != nil {
				return nil, err
			}
			defer meanwhile(ctx, func(ctx context.Context) error { return app.Run(ctx) })()
			if _, err := app.commandRate(ctx, store == "mirrored"); err != nil { // warms connections and plans
				return nil, err
			}
			sides = append(sides, side{store, func() (float64, error) { return app.commandRate(ctx, store == "mirrored") }})
		}
		rates, err := compare("commands/s", sides...)
		if err != nil {
			return nil, err
		}
		return []figure{newFigure("mirror", name, "", "the same App without a mirror", 0.75, true, divide(rates[0], rates[1]))}, nil
	}
}

// commandRate is timed until the view and the target have every command.
func (a *mirroredApp) commandRate(ctx context.Context, mirrored bool) (float64, error) {
	const callers, streams, commands = 32, 4000, 48_000
	a.sent.Store(0)
	var all errgroup.Group
	start := time.Now()
	for caller := range callers {
		all.Go(func() (err error) {
			for n := caller; n < commands && err == nil; n += callers {
				_, err = a.Send(ctx, strconv.Itoa(n%streams), posted{Owner: "owner", Cents: 1})
			}
			return err
		})
	}
	err := cmp.Or(all.Wait(), a.WaitIdle(ctx))
	if err == nil && mirrored && a.sent.Load() < streams {
		err = fmt.Errorf("the target has got %d rows for %d streams", a.sent.Load(), streams)
	}
	return commands / time.Since(start).Seconds(), err
}

// timeFirstCopy gives a view a new mirror, and times the App from Migrate until it is idle. It then removes the mirror.
func timeFirstCopy(ctx context.Context, e *env, view projection.View[string, ownerBalance], rows int) (seconds float64, err error) {
	app := newMirroredApp(e, view, true)
	start := time.Now()
	if err := app.Migrate(ctx); err != nil {
		return 0, err
	}
	err = app.Run(ctx, func(ctx context.Context) error {
		defer func() { seconds = time.Since(start).Seconds() }()
		return app.WaitIdle(ctx)
	})
	if err != nil || app.sent.Load() != int64(rows) {
		return 0, cmp.Or(err, fmt.Errorf("the target has got %d of %d rows", app.sent.Load(), rows))
	}
	_, err = mirror.Ref{Store: view.ConsumerRef().Store, Name: view.Name}.Remove(ctx, e.pool)
	return seconds, err
}

func mirrorCopyFigures(ctx context.Context, r rebuilds, n int) ([]figure, error) {
	var ratios []float64
	for version := 1; version <= rounds; version++ {
		view := r.view("balances", version, n/20).(projection.View[string, ownerBalance])
		rate, err := r.rate(ctx, view, n, n/20)
		if err != nil {
			return nil, err
		}
		// The first Migrate of an App compares the whole log with its types, with or without a mirror.
		if err := newMirroredApp(r.env, view, false).Migrate(ctx); err != nil {
			return nil, err
		}
		copied, err := timeFirstCopy(ctx, r.env, view, n/20)
		if err != nil {
			return nil, err
		}
		rebuilt := float64(n) / rate
		fmt.Printf("  rebuild %.2f s, copy %.2f s\n", rebuilt, copied)
		ratios = append(ratios, copied/rebuilt)
	}
	name := fmt.Sprintf("time for the first copy of %d rows", n/20)
	return []figure{newFigure("mirror", name, "×", fmt.Sprintf("their rebuild from %d events", n), 0.5, false, ratios)}, nil
}

func mirrorGrowthFigures(ctx context.Context, e *env) ([]figure, error) {
	const many, few = 1_000_000, 100_000
	heaps := map[int][]float64{}
	var sides []side
	for _, rows := range []int{many, few} {
		view := balancesIn(fmt.Sprint("rows", rows))
		if err := newMirroredApp(e, view, false).Migrate(ctx); err != nil {
			return nil, err
		}
		if _, err := e.pool.Exec(ctx, "INSERT INTO readmodels."+view.Name+"_v1 SELECT n, 'owner', n, 1 FROM generate_series(1, $1) n", rows); err != nil {
			return nil, err
		}
		sides = append(sides, side{view.Name, func() (seconds float64, err error) {
			heaps[rows] = append(heaps[rows], peakHeap(func() { seconds, err = timeFirstCopy(ctx, e, view, rows) }))
			return seconds, err
		}})
	}
	times, err := compare("seconds", sides...)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("mirror", "time for a copy of a million rows", "×", "100,000 rows", 12, false, divide(times[0], times[1])),
		newFigure("mirror", "peak heap in a copy of a million rows", " MiB", "", 64, false, heaps[many]),
	}, nil
}
