package main

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const topic = "bench"

var route = []eventstore.Route{{Topic: topic}}

// outboxCost compares appends of a store that publishes with appends of one that does not.
func outboxCost(ctx context.Context, e *env) ([]figure, error) {
	with, err := pgstore.New(ctx, e.pool, pgstore.Config{MaxConns: 32, Routes: route})
	if err != nil {
		return nil, err
	}
	defer with.Close()
	without, err := pgstore.New(ctx, e.pool, pgstore.Config{MaxConns: 32})
	if err != nil {
		return nil, err
	}
	defer without.Close()
	var figures []figure
	for _, callers := range []int{1, 32} {
		ratios := make([]float64, 0, rounds)
		for _, store := range []*pgstore.Store{without, with} { // warm connections, plans and pages
			if _, err := appendFor(ctx, store, callers, slot/4); err != nil {
				return nil, err
			}
		}
		for range rounds {
			plain, err := appendFor(ctx, without, callers, slot)
			if err != nil {
				return nil, err
			}
			routed, err := appendFor(ctx, with, callers, slot)
			if err != nil {
				return nil, err
			}
			fmt.Printf("  %d callers: without outbox row %.0f/s, with %.0f/s\n", callers, plain, routed)
			ratios = append(ratios, routed/plain)
		}
		figures = append(figures, newFigure("stream", fmt.Sprintf("append with outbox row, %d callers", callers), "",
			"the same append without", 0.75, true, ratios))
	}
	return figures, nil
}
