package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"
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

// callsPerSecond lets each caller repeat call for d. n counts a caller's calls from 0.
func callsPerSecond(ctx context.Context, callers int, d time.Duration, call func(ctx context.Context, caller, n int) error) (float64, error) {
	var total atomic.Int64
	running, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for caller := range callers {
		running.Go(func() error {
			for n := 0; n == 0 || time.Since(start) < d; n++ {
				if err := call(ctx, caller, n); err != nil {
					return err
				}
				total.Add(1)
			}
			return nil
		})
	}
	err := running.Wait()
	return float64(total.Load()) / time.Since(start).Seconds(), err
}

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
