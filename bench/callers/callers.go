// Package callers measures the rate of concurrent callers.
package callers

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// PerSecond lets each caller repeat call for d. n counts a caller's calls from 0.
func PerSecond(ctx context.Context, callers int, d time.Duration, call func(ctx context.Context, caller, n int) error) (float64, error) {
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
