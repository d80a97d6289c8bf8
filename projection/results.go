package projection

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// briefWait is the wait for a token below which a stale result is the reader's choice, and no fault.
const briefWait = 900 * time.Millisecond

// countedRead counts how a read of a projection ends, for `daybook status`.
type countedRead struct {
	call report.Call
	open bool
}

func countRead(ctx context.Context, db any, ref consumer.Ref) countedRead {
	if ctx.Err() != nil {
		return countedRead{}
	}
	call := service.TallyOf(db, ref.Store).Begin(report.Work{Kind: report.ReadWork, Name: ref.Name})
	return countedRead{call: call.Using(db), open: true}
}

// end counts the read with the error at err. Later calls do nothing.
func (c *countedRead) end(ctx context.Context, err *error) {
	if c.open {
		c.open = false
		c.call.End(c.judge(ctx, *err))
	}
}

// judge returns the ending of a read and, for a fault, its error with the cause.
func (c *countedRead) judge(ctx context.Context, err error) (report.Ending, error) {
	if err == nil || errors.Is(err, ErrNotFound) {
		return report.Succeeded, nil
	}
	if isCausedByReader(err) {
		return report.Refused, nil
	}
	ending, interrupted := c.call.Interrupted(ctx, err)
	if !interrupted {
		ending = report.Failed
	}
	if stale, ok := errors.AsType[*StaleError](err); ok && !c.call.LacksConnection() {
		if ending == report.TimedOut && c.call.Elapsed() < briefWait {
			return report.Refused, nil
		}
		return ending, report.Mark(err, report.ViewBehind, stale.Projection)
	}
	if stopped, ok := errors.AsType[*StoppedError](err); ok {
		return ending, report.Mark(err, report.ViewBehind, stopped.Projection)
	}
	if rebuilding, ok := errors.AsType[*RebuildingError](err); ok {
		return ending, report.Mark(err, report.ViewBehind, rebuilding.Projection)
	}
	if parked, ok := errors.AsType[*ParkedError](err); ok {
		return ending, report.Mark(err, report.ViewBehind, parked.Projection)
	}
	return ending, err
}

var readerErrors = []error{
	eventstore.ErrInvalid, eventstore.ErrNoTenant, eventstore.ErrUnknownTenant, eventstore.ErrTenantSuspended, eventstore.ErrTenantMoved,
}

// isCausedByReader reports whether a read has failed because of its key, query, token or tenant.
func isCausedByReader(err error) bool {
	if history, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		return sentinel.IsTokenRemedy(history.Remedy)
	}
	const invalidText, untranslatableText = "22021", "22P05"
	return slices.ContainsFunc(readerErrors, func(target error) bool { return errors.Is(err, target) }) ||
		pgsql.Is(err, invalidText, untranslatableText)
}
