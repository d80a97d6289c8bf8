package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

// stateRebuildFigures builds a state view from one stream, each of whose events adds an entry to a map.
func stateRebuildFigures(ctx context.Context, e *env) ([]figure, error) {
	const few, many = 2000, 20_000
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	events := make([]eventstore.EventData, many)
	for i := range events {
		if events[i], err = inventoryType.Catalog().Encode(itemStocked{fmt.Sprintf("item-%05d", i)}); err != nil {
			return nil, err
		}
	}
	for chunk := range slices.Chunk(events, 1000) {
		if _, err := store.Append(ctx, eventstore.To(inventoryType.Stream("1"), eventstore.AnyVersion, chunk...)); err != nil {
			return nil, err
		}
	}
	var ratios []float64
	for version := 1; version <= 1+rounds; version++ {
		short, err := timeStateBuild(ctx, e, store, version, few)
		if err != nil {
			return nil, err
		}
		long, err := timeStateBuild(ctx, e, store, version, many)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  version %d: %d events %s, %d events %s\n", version, few, short, many, long)
		if version > 1 { // the first version replaces none, and opens the connections
			ratios = append(ratios, long.Seconds()/short.Seconds())
		}
	}
	return []figure{newFigure("rebuild", "time for a state view whose map grows, 20,000 events", "×", "2,000 events", 15, false, ratios)}, nil
}

// timeStateBuild builds a version from the first events of the log, and checks its row.
func timeStateBuild(ctx context.Context, e *env, store *pgstore.Store, version, events int) (time.Duration, error) {
	view := projection.View[string, inventory]{Name: fmt.Sprint("inventory", events), Version: version, Folds: projection.StateOf(inventoryType)}
	took, err := timeBuild(ctx, e, store, view, events)
	if err != nil {
		return 0, err
	}
	row, err := view.Get(ctx, e.pool, "1")
	if err == nil && (row.Total != events || len(row.Stock) != events) {
		err = fmt.Errorf("the row has %d entries and a total of %d after %d events", len(row.Stock), row.Total, events)
	}
	return took, err
}
