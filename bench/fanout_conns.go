package main

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/saga"
)

// connectionFigures samples the connections of an App under load, and of a standby from its start. The standby's load has
// no sagas: it would help with a backlog of their commands, and so be a worker.
func connectionFigures(ctx context.Context, e *env) ([]figure, error) {
	active, stop, err := startLargeApp(ctx, e, "active")
	if err != nil {
		return nil, err
	}
	defer stop()
	if err := loadLargeApp(ctx, active, true); err != nil { // it now owns every lease
		return nil, err
	}
	_, stopStandby, err := startLargeApp(ctx, e, "standby")
	if err != nil {
		return nil, err
	}
	defer stopStandby()
	standbyPeaks, err := peakConnections(ctx, e, "standby", func() error { return loadLargeApp(ctx, active, false) })
	if err != nil {
		return nil, err
	}
	activePeaks, err := peakConnections(ctx, e, "active", func() error { return loadLargeApp(ctx, active, true) })
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("fanout", "peak connections, 120 views and 3 sagas", "", "the default MaxConns", 16, false, activePeaks),
		newFigure("fanout", "peak connections of a standby, no command backlog", "", "", 4, false, standbyPeaks),
	}, nil
}

// peakConnections runs load once per round, and returns the most connections of an application in each round.
func peakConnections(ctx context.Context, e *env, application string, load func() error) ([]float64, error) {
	peaks := make([]float64, rounds)
	for i := range peaks {
		loaded := make(chan error, 1)
		go func() { loaded <- load() }()
		for len(loaded) == 0 && backoff.Sleep(ctx, 10*time.Millisecond) {
			var n float64
			if err := e.pool.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1", application).Scan(&n); err != nil {
				return nil, err
			}
			peaks[i] = max(peaks[i], n)
		}
		if err := <-loaded; err != nil {
			return nil, err
		}
	}
	return peaks, nil
}

// startLargeApp runs 120 views and 3 sagas. All its connections have name as their application_name.
func startLargeApp(ctx context.Context, e *env, name string) (app *daybook.App, stop func(), err error) {
	cfg := e.pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = name
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, nil, err
	}
	app = daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	daybook.Command(app, "trip.move", daybook.Aggregate(app, tripType), func(c move, _ int) ([]moved, error) { return []moved{{c.Leg}}, nil })
	views, _ := fanoutViews(120, 0)
	app.Project(views...)
	for i := range 3 {
		send := saga.Send(func(t trip) (string, move) { return fmt.Sprint(t.ID, "-", i), move{Trip: t.ID} })
		app.Sagas(saga.Define(saga.Process[trip]{
			Name: fmt.Sprint("trip", i), Version: 1, Events: tripEvents, Start: saga.StartOn(beginTrip),
			Steps: []saga.Step[trip]{{Name: "leg", Do: send, Undo: send, Deadline: time.Hour, Succeeded: []saga.Answer[trip]{saga.On(trip.moved)}}},
		}))
	}
	if err := app.Migrate(ctx); err != nil {
		pool.Close()
		return nil, nil, err
	}
	stopApp := meanwhile(ctx, func(ctx context.Context) error { return app.Run(ctx) })
	return app, func() { stopApp(); app.Close(); pool.Close() }, nil
}

// loadLargeApp gives work to every view, and optionally to every saga, from 32 callers. It waits until the work is done.
func loadLargeApp(ctx context.Context, app *daybook.App, sagas bool) error {
	count, err := counter.Catalog().Encode(counted{Cents: 1})
	if err != nil {
		return err
	}
	booking, err := tripEvents.Encode(booked{Legs: 1})
	if err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(32)
	for range trips {
		g.Go(func() error {
			id := fmt.Sprint(benchRun.Add(1))
			writes := []eventstore.Write{eventstore.To(counter.Stream(id), eventstore.NoStream, count)}
			if sagas {
				writes = append(writes, eventstore.To(eventstore.NewStreamID("booking", id), eventstore.NoStream, booking))
			}
			_, err := app.Store().Append(ctx, writes...)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	return app.WaitIdle(ctx)
}
