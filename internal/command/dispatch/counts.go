package dispatch

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/commands"
)

// This file counts how commands and calls of the queue end, for `daybook status`.

// countResult counts a command that has finished. A saga counts those of its instances, as steps.
func (d *Dispatcher) countResult(e *entry, res result) {
	if e.sagaRow != nil {
		return
	}
	ending := endingOf(res)
	var fault error
	if ending == report.Failed || ending == report.TimedOut {
		cause, object := report.HandlerError, ""
		if res.code == commands.CodePanic {
			cause = report.Panicked
		} else if e.lastError != nil {
			cause, object = report.Classify(e.lastError, cause)
		}
		fault = report.Mark(errors.New(res.reason), cause, object)
	}
	d.conns.Reporter(d.schema).Tally().Record(report.Work{Kind: report.CommandWork, Name: e.command.Type}, ending, fault)
}

// countAttempt counts a call of a handler that has returned err. res is its result, if the attempt is final.
func (d *Dispatcher) countAttempt(e *entry, res result, err error) {
	var ending report.Ending
	switch {
	case e.turn.answered:
		ending = endingOf(res)
	case res.handlerSkipped, res.state == bus.OperationExpired, err == nil, !isFault(err):
		return
	case res.code == commands.CodePanic:
		ending = report.Failed
		err = report.Mark(errors.New(res.reason), report.Panicked, "")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, service.ErrAbandoned):
		ending = report.TimedOut
	default:
		ending = report.Failed
	}
	first := e.retry.failures+e.policy.Failed == 0
	d.conns.Reporter(d.schema).RecordAttempt(report.Work{Kind: report.CommandWork, Name: e.command.Type}, first, ending, err)
}

func endingOf(res result) report.Ending {
	switch {
	case res.state == bus.OperationDone:
		return report.Succeeded
	case res.code == commands.CodeCancelled, res.code == flow.CodeReturned, res.expiredEarlier:
		return report.Uncounted
	case res.state == bus.OperationRefused, res.code == commands.CodeInvalid, res.code == commands.CodeReusedKey:
		return report.Refused
	case res.state == bus.OperationExpired, res.code == commands.CodeTimeout, res.code == commands.CodeTargetHung:
		return report.TimedOut
	}
	return report.Failed
}

// beginCall begins to count a call that uses the application's pool.
func (q *Queue) beginCall(ctx context.Context, name string) report.Call {
	if ctx.Err() != nil {
		return report.Call{}
	}
	return service.TallyOf(q.pool, q.schema).Begin(report.Work{Kind: report.StoreWork, Name: name}).Using(q.pool)
}

func endCall(ctx context.Context, call report.Call, err error) {
	ending := report.StoreEnding(err, call.Elapsed())
	if err != nil {
		if interrupted, ok := call.Interrupted(ctx, err); ok {
			ending = interrupted
		}
	}
	call.End(ending, err)
}
