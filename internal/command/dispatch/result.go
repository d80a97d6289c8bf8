package dispatch

import (
	"cmp"
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Size limits of an operation's fields, in bytes.
const (
	maxCode   = 200
	maxReason = 8 << 10
)

type result struct {
	state        bus.OperationState
	code, reason string
	value        []byte
	contentType  string
	stream       eventstore.StreamID
	version      eventstore.Version
	token        eventstore.Token
	// stored means that the outcome is stored under the command's key, so a rerun gets the same outcome.
	stored bool
	// expiredEarlier means that an undo or another dispatcher had already cancelled the command under its key.
	expiredEarlier bool
	// handlerSkipped means that the command reached no handler, so the outcome under its key is unknown.
	handlerSkipped bool
	// killed means that the handler keeps killing the process, so not even the cancellation may reach it.
	killed bool
	// finalized means that the command was cancelled under its key as far as possible, or that its saga prevents a
	// rerun.
	finalized bool
	// noEvents means that the command has succeeded without an event.
	noEvents bool
	// effect is what the handler of a refused command may have done.
	effect refusals.Effect
}

// classify converts the return values of a dispatch into a result. It reports false if the error may be transient.
func classify(reply bus.Reply, err error) (result, bool) {
	res, final := classifyState(reply, err)
	res.effect = effectIn(err)
	return res, final
}

func classifyState(reply bus.Reply, err error) (result, bool) {
	withCode := func(state bus.OperationState, code string) (result, bool) {
		return result{state: state, code: code, reason: err.Error()}, true
	}
	var refused *aggregate.RefusedError
	var marked *sentinel.Refusal
	var invalid *bus.InvalidCommandError
	switch {
	case err == nil:
		return successResult(reply), true
	case errors.Is(err, crash.ErrKilled):
		return result{state: bus.OperationFailed, code: commands.CodePermanent, reason: err.Error(), handlerSkipped: true, killed: true}, true
	case errors.Is(err, personal.ErrUnavailable), errors.Is(err, eventstore.ErrUnavailable):
		return result{}, false
	case sentinel.Marked[*sentinel.Failure](err) && !reply.Stored: // the errors that it wraps describe other commands
		if errors.As(err, new(*sentinel.Permanent)) {
			return withCode(bus.OperationFailed, commands.CodePermanent)
		}
		return result{}, false
	case errors.As(err, &refused):
		return result{
			state: bus.OperationRefused, code: refused.Code, reason: refused.Text, stream: reply.Stream, version: reply.Version, stored: true,
		}, true
	case reply.Stored && bus.StateOf(reply, err) == bus.OperationRefused: // a refusal that this attempt stored
		return refusalResult(reply, err), true
	case errors.As(err, &marked):
		reply.Code = marked.Code
		return refusalResult(reply, err), true
	case errors.As(err, new(*sentinel.Permanent)) && bus.StateOf(reply, err) != bus.OperationRefused:
		return withCode(bus.OperationFailed, commands.CodePermanent)
	case errors.As(err, new(*sentinel.RetryAfter)):
		return result{}, false
	case errors.Is(err, bus.ErrExpired), errors.Is(err, aggregate.ErrExpired):
		return result{state: bus.OperationExpired, reason: err.Error(), stored: true}, true
	case errors.Is(err, bus.ErrUnknownCommand):
		return result{state: bus.OperationFailed, code: commands.CodeUnknownType, reason: err.Error(), handlerSkipped: true}, true
	case errors.As(err, &invalid):
		cause := cmp.Or(invalid.Err, err) // invalid.Err omits the command's type, which the sender knows
		return result{state: bus.OperationFailed, code: commands.CodeInvalid, reason: cause.Error(), handlerSkipped: true}, true
	case errors.As(err, new(*bus.PanicError)):
		return withCode(bus.OperationFailed, commands.CodePanic)
	case errors.Is(err, bus.ErrForbidden):
		return result{state: bus.OperationRefused, code: commands.CodeForbidden, reason: err.Error(), handlerSkipped: true}, true
	case errors.Is(err, aggregate.ErrVersion):
		return withCode(bus.OperationRefused, commands.CodeVersion)
	case errors.Is(err, eventstore.ErrReusedKey):
		return withCode(bus.OperationFailed, commands.CodeReusedKey)
	case errors.Is(err, personal.ErrForgotten):
		return withCode(bus.OperationRefused, commands.CodeForgotten)
	case errors.Is(err, eventstore.ErrStreamClosed):
		return withCode(bus.OperationRefused, commands.CodeClosed)
	case errors.Is(err, eventstore.ErrInvalid):
		return withCode(bus.OperationFailed, commands.CodeUnstorable)
	case errors.Is(err, bus.ErrKeyUnused):
		return withCode(bus.OperationFailed, commands.CodeKeyUnused)
	case errors.Is(err, aggregate.ErrMisuse):
		return withCode(bus.OperationFailed, commands.CodeMisuse)
	case reply.Refused && bus.StateOf(reply, err) == bus.OperationRefused: // the handler reports a refusal that is not stored under a key
		return refusalResult(reply, err), true
	}
	return result{}, false
}

func refusalResult(reply bus.Reply, err error) result {
	return result{
		state: bus.OperationRefused, code: reply.Code, reason: err.Error(), stream: reply.Stream, version: reply.Version, stored: reply.Stored,
	}
}

// makeStorable encrypts, truncates and validates the parts of res that come from the handler, so that storing res
// cannot fail.
func (d *Dispatcher) makeStorable(ctx context.Context, e *entry, res *result) error {
	err := d.encryptResult(ctx, e.command.ID, res)
	res.code, res.reason = safetext.Truncate(res.code, maxCode), safetext.Truncate(res.reason, maxReason)
	if !res.stream.IsZero() && res.stream.Validate() != nil {
		res.stream = eventstore.StreamID{}
	}
	return err
}
