package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/memory"
)

// side is one contestant of a comparison.
type side struct {
	name    string
	measure func() (float64, error)
}

// compare measures every side once per round, rotating the side that starts. It returns the values by side and round.
func compare(title string, sides ...side) ([][]float64, error) {
	values := make([][]float64, len(sides))
	for round := range rounds {
		line := make([]string, len(sides))
		for turn := range sides {
			i := (round + turn) % len(sides)
			value, err := sides[i].measure()
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", title, sides[i].name, err)
			}
			values[i] = append(values[i], value)
			line[i] = fmt.Sprintf("%s %.1f", sides[i].name, value)
		}
		fmt.Printf("  %s: %s\n", title, strings.Join(line, ", "))
	}
	return values, nil
}

// divide returns the ratio of each round.
func divide(values, baseline []float64) []float64 {
	ratios := make([]float64, len(values))
	for i := range values {
		ratios[i] = values[i] / baseline[i]
	}
	return ratios
}

var (
	callsPerSecond = callers.PerSecond
	peakHeap       = memory.PeakHeap
)

// checkRowCount verifies that a measurement stored all the rows it counted.
func checkRowCount(ctx context.Context, pool *pgxpool.Pool, table string, want int64) error {
	var got int64
	if err := pool.QueryRow(ctx, "SELECT count(*) FROM "+table).Scan(&got); err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("%s has %d rows, want %d", table, got, want)
	}
	return nil
}

// middle returns the median of list, rounded for printing.
func middle(list []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(list))[len(list)/2].Round(time.Microsecond)
}

// meanwhile starts runs in the background. stop cancels them and waits.
func meanwhile(ctx context.Context, runs ...func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for _, run := range runs {
		all.Go(func() {
			if err := run(ctx); err != nil {
				fmt.Println("  ended:", err)
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

// reaches polls a count query until it reaches want.
func reaches(ctx context.Context, e *env, what, sql string, want int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for n := 0; ; {
		if err := e.pool.QueryRow(ctx, sql).Scan(&n); err != nil {
			return fmt.Errorf("%s: %d of %d: %w", what, n, want, err)
		}
		if n >= want {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%s: %d of %d: %w", what, n, want, ctx.Err())
		}
	}
}
