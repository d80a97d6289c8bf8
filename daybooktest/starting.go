package daybooktest

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// startingTime is how long after the start a consumer without a worker is expected to get one.
	startingTime = 500 * time.Millisecond
	startingPoll = 10 * time.Millisecond
)

// awaitWorkers gives the workers of a new App time to take their leases. It only saves processor time: each poll of
// WaitIdle costs many times as much, and WaitIdle reports any failure.
func (a *App) awaitWorkers(ctx context.Context) {
	for time.Since(a.started) < startingTime && a.Pool.Stat().IdleConns() > 0 {
		waiting, _ := registry.AnyNeverLeased(ctx, a.Pool, appview.Of(a).Schema)
		if !waiting || !backoff.Sleep(ctx, startingPoll) {
			return
		}
	}
}
