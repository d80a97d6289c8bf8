package runtime

import (
	"errors"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// countSteps adds the steps that a committed transaction has ended to the tally of the process.
func (sg *Saga) countSteps(ended []flow.StepEnd) {
	if len(ended) == 0 {
		return
	}
	tally := sg.pool.Load().Reporter(sg.Store.Schema).Tally()
	for _, e := range ended {
		work := report.Work{Kind: report.StepWork, Name: sg.name, Step: e.Step}
		switch e.Result {
		case flow.StepSucceeded:
			tally.Record(work, report.Succeeded, nil)
		case flow.StepRefused:
			tally.Record(work, report.Refused, nil)
		case flow.StepFailed:
			tally.Record(work, report.Failed, errors.New(flow.PlainCause(e.Text)))
		case flow.StepUnanswered:
			tally.Record(work, report.Unanswered, errors.New(flow.PlainCause(e.Text)))
		case flow.StepTimedOut:
			tally.Record(work, report.TimedOut, errors.New(flow.PlainCause(e.Text)))
		}
	}
}
