package scheduler

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// count adds the firing to the results of the process. This attempt has committed its final state.
func (e *execution) count(state string, cause error) {
	ending := report.Succeeded
	if state == stateFailed {
		ending = report.Failed
		if e.expired {
			ending = report.TimedOut
		}
	}
	tally := e.runner.conns.Load().Reporter(e.runner.cfg.Schema).Tally()
	tally.Record(report.Work{Kind: report.JobWork, Name: e.key.job}, ending, cause)
}

// countAttempt counts a call of the job that has returned err.
func (e *execution) countAttempt(err error) {
	ending := report.Failed
	switch {
	case err == nil:
		ending = report.Succeeded
	case errors.As(err, new(*sentinel.RetryAfter)), tenancy.EndsUnattended(err):
		return
	case e.expired:
		ending = report.TimedOut
	}
	reporter := e.runner.conns.Load().Reporter(e.runner.cfg.Schema)
	reporter.RecordAttempt(report.Work{Kind: report.JobWork, Name: e.key.job}, e.failures == 0, ending, err)
}

// countIfEnded counts a firing that this attempt no longer owns, if the attempt itself has ended it. That is so after
// [schedule.Firing.Finish], and after a commit whose answer was lost. If the state cannot be read, the firing is not
// counted.
func (e *execution) countIfEnded(ctx context.Context, jobErr error) {
	var state string
	err := e.runner.workPool.Load().QueryRow(ctx, e.runner.sql(endedSQL), e.key.job, e.key.tenant, e.slot, e.timer.Token).Scan(&state)
	if err == nil {
		e.count(state, jobErr)
	}
}

const endedSQL = `
SELECT state FROM {schema}.schedule_firings WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND state IN ('done', 'failed')`
