package main

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// bulkImportFigures compares Import with appends of the same events. Only a single caller keeps the source's order.
func bulkImportFigures(ctx context.Context, e *env) ([]figure, error) {
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{MaxConns: 32})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	if _, err := appendFor(ctx, store, 32, slot/4); err != nil { // warms connections and plans
		return nil, err
	}
	appends := func(callers int) func() (float64, error) {
		return func() (float64, error) {
			rate, err := appendFor(ctx, store, callers, slot/2)
			return rate * eventsPerAppend, err
		}
	}
	rates, err := compare("events/s", side{"import", func() (float64, error) { return importFor(ctx, store, slot/2) }},
		side{"1 caller", appends(1)}, side{"32 callers", appends(32)})
	if err != nil {
		return nil, err
	}
	fmt.Printf("  import ÷ 32 callers, who do not keep the order: %.2f\n", median(divide(rates[0], rates[2])))
	return []figure{newFigure("import", "bulk import, events per second", "×", "one caller appending 3 events at a time", 5, true, divide(rates[0], rates[1]))}, nil
}

// importFor imports streams as long as those of appendFor, 500 interleaved at a time, and returns events per second.
func importFor(ctx context.Context, store *pgstore.Store, d time.Duration) (float64, error) {
	const interleaved, length = 500, appendsPerName * eventsPerAppend
	run, start := benchRun.Add(1), time.Now()
	result, err := store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for i := 0; time.Since(start) < d; i++ {
			id, err := uuid.NewV7()
			if !yield(eventstore.RecordedEvent{
				Stream:  eventstore.NewStreamID("account", fmt.Sprintf("%d-%d-%d", run, i%interleaved, i/interleaved/length)),
				Version: eventstore.Version(i/interleaved%length + 1), RecordedAt: start,
				EventData: eventstore.EventData{ID: id, Type: "account.deposited", ContentType: eventstore.Msgpack.ContentType(), Data: payload, Metadata: sample},
			}, err) {
				return
			}
		}
	}, pgstore.ImportConfig{})
	return float64(result.Imported) / time.Since(start).Seconds(), err
}
