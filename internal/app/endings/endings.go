// Package endings judges how the commands of a bus end, and counts them for the report of the process.
package endings

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Counter counts the commands that the application sends.
type Counter struct {
	Tally *report.Tally
	Pool  *pgxpool.Pool // the application's
}

// Count is the middleware that counts how commands end, for `daybook status`. A dispatcher counts its commands
// itself, after their last attempt, and a saga its steps.
func (counter Counter) Count(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		settling := c.Payload == nil || c.Deadline.Equal(instrument.SettleDeadline())
		if settling || ctx.Err() != nil || keydetail.QueuedFrom(ctx).Type == c.Type || stage.Offered(ctx, c.ID) != nil {
			return next(ctx, c)
		}
		call := counter.Tally.Begin(report.Work{Kind: report.CommandWork, Name: c.Type}).Using(counter.Pool)
		var ending report.Ending
		var fault error
		defer func() { call.End(ending, fault) }() // also if a hook of the application panics
		reply, err := next(ctx, c)
		ending, fault = judgeCommand(ctx, call, reply, err)
		return reply, err
	}
}

// CountUnknown counts a command whose Go type has no handler, under the name of that type. It reaches no middleware.
func CountUnknown(tally *report.Tally, err error) {
	if unknown, ok := err.(*bus.UnknownCommandError); ok && unknown.GoType != "" {
		tally.Record(report.Work{Kind: report.CommandWork, Name: unknown.GoType}, report.Failed, report.Mark(err, report.NoHandler, ""))
	}
}

// judgeCommand returns the ending of a command and, for a fault, its error with the cause.
func judgeCommand(ctx context.Context, call report.Call, reply bus.Reply, err error) (report.Ending, error) {
	switch state := bus.StateOf(reply, err); {
	case err == nil:
		return report.Succeeded, nil
	case errors.As(err, new(*bus.PanicError)):
		return report.Failed, report.Mark(err, report.Panicked, "")
	case errors.Is(err, eventstore.ErrInProgress): // a duplicate
		return report.Uncounted, nil
	case state == bus.OperationExpired, state == bus.OperationRefused && (reply.Refused || !isInvalidWrite(err)):
		return report.Refused, nil
	}
	if ending, ok := call.Interrupted(ctx, err); ok {
		return ending, err
	}
	overloaded, isOverloaded := errors.AsType[*admission.OverloadedError](err)
	switch {
	case isOverloaded && overloaded.Reason == admission.OverShare, isCausedByRequest(err), instrument.BlamesClient(ctx, err):
		return report.Refused, nil
	case errors.Is(err, admission.ErrOverloaded):
		return report.Failed, report.Mark(err, report.Overloaded, "")
	case errors.Is(err, eventstore.ErrConflict):
		return report.Failed, report.Mark(err, report.Conflicts, "")
	}
	return report.Failed, err
}

// isInvalidWrite reports whether the store has rejected a value that a handler built.
func isInvalidWrite(err error) bool {
	invalid, ok := errors.AsType[*eventstore.InvalidError](err)
	return ok && !sentinel.IsRequestField(invalid.Field) && !errors.Is(err, bus.ErrInvalidCommand) && !errors.Is(err, bus.ErrForbidden)
}

// requestErrors are caused by the request, although the bus counts them as failures.
var requestErrors = []error{
	eventstore.ErrNoTenant, eventstore.ErrUnknownTenant, eventstore.ErrTenantSuspended, eventstore.ErrTenantMoved,
	eventstore.ErrStreamNotFound, eventstore.ErrStreamDeleted, eventstore.ErrReusedID, aggregate.ErrExists, sentinel.ErrNoRow,
}

func isCausedByRequest(err error) bool {
	const invalidText, untranslatableText = "22021", "22P05"
	return slices.ContainsFunc(requestErrors, func(target error) bool { return errors.Is(err, target) }) ||
		pgsql.Is(err, invalidText, untranslatableText)
}
