package service

import (
	"context"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// retryEvery limits the interval of a failing task, so that its report ends soon after the repair.
const retryEvery = 20 * time.Second

// Periodic is a maintenance task. After a failure it runs again at the next interval, or after retryEvery.
type Periodic struct {
	Every             time.Duration // the longest interval; jitter shortens it by up to half
	Delayed           bool          // wait one interval before the first run
	Logger            *slog.Logger
	Failed, Recovered string // the log messages for a failure, and for the first success after failures
	Critical          bool   // log every failure as an error; by default only the first of a series is logged, as a warning
	Do                func(context.Context) error
	Reporter          *report.Reporter // may be nil
	Name              string           // of the task in the report
}

// Run repeats the task until ctx ends.
func (p Periodic) Run(ctx context.Context) {
	var tracker report.Tracker
	defer p.Reporter.Add(p.Logger, func() report.Worker {
		return tracker.Fill(report.Worker{Kind: report.Maintenance, Name: p.Name, State: "running"})
	})()
	failing, interval := false, p.Every
	wasDown := false
	for now := !p.Delayed; now || backoff.Sleep(ctx, backoff.Jitter(interval)); now = false {
		err := p.Do(ctx)
		cause, _ := report.Classify(err, report.Other)
		down := cause == report.DatabaseUnavailable
		switch {
		case ctx.Err() != nil:
			return
		case down: // p.Failed would blame work that may not exist
			if !wasDown {
				p.Logger.Warn("a background task waits for the database", "task", p.Name, "error", err.Error())
			}
		case err != nil && p.Critical:
			p.Logger.Error(p.Failed, "error", err.Error())
		case err != nil && (!failing || wasDown):
			p.Logger.Warn(p.Failed, "error", err.Error())
		case err == nil && failing:
			p.Logger.Info(p.Recovered)
		}
		wasDown = down
		if failing, interval = err != nil, p.Every; failing {
			tracker.Fail(err, report.Other)
			interval = min(interval, retryEvery)
		} else {
			tracker.Idle()
		}
	}
}
