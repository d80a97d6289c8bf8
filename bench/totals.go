package main

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

type counted struct{ Cents int64 }

var (
	counter = aggregate.Define("counter", func(s int64, e counted) int64 { return s + e.Cents },
		eventstore.NewCatalog(eventstore.TypeOf[counted]("counter.counted")))

	totals = projection.View[string, int64]{
		Name: "totals", Version: 1, Events: counter.Catalog(),
		Folds: []projection.Fold[string, int64]{
			projection.On(projection.ByStream, func(total int64, e projection.Event[counted]) int64 { return total + e.Payload.Cents }),
		},
	}
)

// followTotals keeps the read model up to date until stop is called.
func followTotals(ctx context.Context, e *env, store *postgres.Store) (stop func() error, err error) {
	if err := projection.Install(ctx, e.pool, totals); err != nil {
		return nil, err
	}
	runner, err := projection.NewRunner(e.pool, store.Log(), projection.Config{}, totals)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 2)
	go func() { ended <- runner.Run(ctx) }()
	go func() { ended <- store.Run(ctx) }()
	return func() error {
		cancel()
		return errors.Join(<-ended, <-ended)
	}, nil
}
