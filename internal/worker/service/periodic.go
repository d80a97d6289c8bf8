package service

import (
	"context"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

// Periodic is a maintenance task. After a failure it runs again at the next interval.
type Periodic struct {
	Every             time.Duration // the longest interval; jitter shortens it by up to half
	Delayed           bool          // wait one interval before the first run
	Logger            *slog.Logger
	Failed, Recovered string // the log messages for a failure, and for the first success after failures
	Critical          bool   // log every failure as an error; by default only the first of a series is logged, as a warning
	Do                func(context.Context) error
}

// Run repeats the task until ctx ends.
func (p Periodic) Run(ctx context.Context) {
	failing := false
	for now := !p.Delayed; now || backoff.Sleep(ctx, backoff.Jitter(p.Every)); now = false {
		err := p.Do(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && p.Critical:
			p.Logger.Error(p.Failed, "error", err.Error())
		case err != nil && !failing:
			p.Logger.Warn(p.Failed, "error", err.Error())
		case err == nil && failing:
			p.Logger.Info(p.Recovered)
		}
		failing = err != nil
	}
}
