package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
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
func followTotals(ctx context.Context, e *env, store *pgstore.Store) (stop func() error, err error) {
	if err := projector.Install(ctx, e.pool, totals); err != nil {
		return nil, err
	}
	runner, err := projector.NewRunner(e.pool, store.Log(), projection.Config{}, totals)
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

// applyEvents is the number of events that seedCounters appends.
const applyEvents = 20_000

func seedCounters(ctx context.Context, store *pgstore.Store, round int) (token eventstore.Token, err error) {
	const perStream = 100
	for n := range applyEvents / perStream {
		events := make([]eventstore.EventData, perStream)
		for i := range events {
			data, err := counter.Catalog().Encode(counted{Cents: int64(i)})
			if err != nil {
				return token, err
			}
			events[i] = data
		}
		stream := eventstore.NewStreamID("counter", fmt.Sprintf("%d-%d", round, n))
		result, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, events...))
		if err != nil {
			return token, err
		}
		if token, err = token.Merge(result.Token); err != nil {
			return token, err
		}
	}
	return token, nil
}
