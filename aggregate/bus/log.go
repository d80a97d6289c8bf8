package bus

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/conduct"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// Log returns middleware that logs one line per finished command, with its type, ID, outcome, duration and number of
// attempts. The duration is measured with the bus's clock. Failures and panics are logged at level Error with the
// error's text, and all other outcomes at level Info. The payload, key and scope are never logged. Neither is the text
// of a refusal, which may quote them.
//
// Errors that match one of refusals, by [errors.Is], count as refusals instead of failures. There is no need to list
// the refusals of [HandleAggregate] or those that Daybook's own packages define.
//
// A saga's local step is logged once its events are committed. An attempt that is left to a dispatcher is not logged.
//
// A nil logger means [slog.Default].
func Log(logger *slog.Logger, refusals ...error) Middleware {
	logger = cmp.Or(logger, slog.Default())
	for _, err := range refusals {
		requireArg(err != nil, "log", "one of the refusals is nil: pass the domain's sentinel errors")
	}
	return conduct.Declare(conduct.Inert, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) {
			start := c.now()
			reply, err := next(ctx, c)
			if errors.Is(err, stage.ErrDeferred) { // the command is logged when a dispatcher executes it
				return reply, err
			}
			for _, refusal := range refusals {
				reply.Refused = reply.Refused || err != nil && !isTransient(err) && errors.Is(err, refusal)
			}
			logOutcome(context.WithoutCancel(ctx), logger, c, c.now().Sub(start), reply, err)
			return reply, err
		}
	})
}

func logOutcome(ctx context.Context, logger *slog.Logger, c *Command, took time.Duration, reply Reply, err error) {
	outcome, failed := classifyOutcome(reply, err)
	level := slog.LevelInfo
	attributes := []slog.Attr{
		slog.String("type", c.Type), slog.String("id", c.ID.String()), slog.String("outcome", outcome),
		slog.Duration("duration", took),
	}
	if c.state != nil {
		attributes = append(attributes, slog.Int("attempts", c.state.attempts))
	}
	if failed {
		level = slog.LevelError
		attributes = append(attributes, slog.String("error", err.Error()))
	}
	logger.LogAttrs(ctx, level, "bus: command", attributes...)
}

// classifyOutcome returns the value of the log attribute "outcome", and whether the outcome is a failure.
func classifyOutcome(reply Reply, err error) (outcome string, failed bool) {
	if err == nil {
		if reply.Repeated {
			return "repeated", false
		}
		return "done", false
	}
	if _, ok := errors.AsType[*PanicError](err); ok {
		return "panicked", true
	}
	if isFailure(reply, err) {
		return "failed", true
	}
	for _, known := range [...]struct {
		sentinel error
		outcome  string
	}{
		{ErrExpired, "expired"}, {ErrForbidden, "forbidden"}, {ErrInvalidCommand, "invalid"},
		{admission.ErrOverloaded, "overloaded"}, {eventstore.ErrInProgress, "in progress"}, {context.Canceled, "cancelled"},
	} {
		if errors.Is(err, known.sentinel) {
			return known.outcome, false
		}
	}
	if isRefusal(reply, err) {
		return "refused", false
	}
	return "failed", true
}

// isFailure reports whether the bus has found that the refusals in err are not those of the command.
func isFailure(reply Reply, err error) bool {
	return !reply.Stored && sentinel.Marked[*sentinel.Failure](err)
}

// isRefusal reports whether err is a final rejection, which the same command would get again.
func isRefusal(reply Reply, err error) bool {
	if _, marked := errors.AsType[*sentinel.Refusal](err); marked {
		return true
	}
	if isTransient(err) {
		return false
	}
	for _, refusal := range [...]error{
		aggregate.ErrRefused, aggregate.ErrVersion, aggregate.ErrExists, ErrForbidden, ErrInvalidCommand, eventstore.ErrReusedKey,
		eventstore.ErrInvalid, eventstore.ErrTaken, eventstore.ErrStreamClosed, personal.ErrForgotten,
	} {
		if errors.Is(err, refusal) {
			return true
		}
	}
	return reply.Refused
}

// StateOf classifies the result of [Bus.Send] or [Bus.Dispatch] as [OperationDone], [OperationRefused],
// [OperationExpired] or [OperationFailed]. A refusal is an error that the same command would get again. A failure may
// be temporary, as it is for a context error, [admission.ErrOverloaded] and the errors that [eventstore.IsRetryable]
// accepts.
func StateOf(reply Reply, err error) OperationState {
	switch {
	case err == nil:
		return OperationDone
	case isFailure(reply, err):
		return OperationFailed
	case errors.Is(err, ErrExpired):
		return OperationExpired
	case isRefusal(reply, err):
		return OperationRefused
	}
	return OperationFailed
}
