package bus

import (
	"context"
	"errors"
	"log/slog"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
)

// runChain passes a complete command through the middleware to its handler. state is new, and has the route.
func (b *Bus) runChain(ctx context.Context, c *Command, state *dispatchState, generated bool) (Reply, error) {
	if replay.Active(ctx) { // a projection that replays the log must not send its commands again
		return Reply{Repeated: true}, nil
	}
	r := state.route
	r.assignNewID(c)
	c.To = "" // the address is in Target from here on
	state.bus, state.base, state.stage = b, ctx, stage.Offered(ctx, c.ID)
	c.state = state
	queued := keydetail.QueuedFrom(ctx)
	if queued.Type == r.name {
		c.state.queued = true
		c.state.identity = queued.Identity
	}
	if generated {
		c.state.generatedKey = c.Key
	} else if !state.queued && state.stage == nil && c.ID == keydetail.OperationID(c.Scope, c.Key) {
		state.keyID = c.ID
		c.deriveID(c.withMetadata(ctx))
	}
	if generated && r.info.Pure && !b.sharesKeys {
		c.state.private.Key = c.Key
	}
	ctx = c.withMetadata(ctx)
	// An expired command gets no timeout, because its expiry must still be stored.
	if left := c.Deadline.Sub(b.clock()); !c.Deadline.IsZero() && left > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, left)
		defer cancel()
	}
	reply, err := b.chain(ctx, c)
	state.reportEffect(queued, err)
	if err == nil && reply.Repeated && keydetail.MustRollBack(ctx) {
		err = &DuplicateError{Type: r.name, Reply: reply}
	}
	return reply, err
}

// execute is the innermost Handler of the chain. It checks the deadline and calls the registered handler.
func (b *Bus) execute(ctx context.Context, c *Command) (reply Reply, err error) {
	state := c.state
	now := b.clock()
	if state.late = state.ending || !state.settled && c.pastDeadline(now); state.late {
		return Reply{}, &ExpiredError{Type: c.Type, ID: c.ID, Deadline: c.Deadline, At: now}
	}
	if err := ctx.Err(); err != nil {
		return Reply{}, notStartedError(c, err)
	}
	handlerCtx := handlerContext(ctx, c)
	refusal, err := c.confirmDuplicate(handlerCtx)
	if err != nil {
		return Reply{}, err
	}
	filled, err := c.withServerFields(handlerCtx)
	if err != nil {
		return Reply{}, err
	}
	state.handled = true
	defer state.covered.PassTo(covered.From(state.base))
	defer func() {
		state.attempts += max(1, reply.Attempts)
		reply.Stored, reply.Settled = false, false
		reply.Repeated = reply.Repeated || state.keyed && aggregates.KeyRepeated(handlerCtx)
		_, own := aggregate.KeyRefusal(handlerCtx)
		state.spent = state.keyed && aggregates.KeyRepeated(handlerCtx) && (own || errors.Is(err, aggregate.ErrExpired))
		if !own && state.route.isFailure(err) {
			reply.Refused, reply.Code, err = false, "", &sentinel.Failure{Err: err}
			return
		}
		if reply.Refused && reply.Code == "" {
			reply.Code = state.declared.CodeOf(err)
		}
		if err != nil && reply.Code == "" && !isTransient(err) { // without a key, no stored outcome supplies these codes
			if errors.Is(err, eventstore.ErrTaken) {
				reply.Refused, reply.Code = true, sentinel.CodeTaken
			} else if errors.Is(err, aggregate.ErrExists) {
				reply.Refused, reply.Code = true, sentinel.CodeExists
			}
		}
		if inline, ok := errors.AsType[*sentinel.InlineRefusal](err); ok {
			reply.Refused, reply.Code = true, inline.Code
		}
		if refusal, ok := errors.AsType[*sentinel.Refusal](err); ok {
			reply.Refused, reply.Code = true, refusal.Code
			if sender, ok := ctx.Value(commandKey{}).(*Command); ok && sender.state != nil && sender.state.route.info.Call {
				err = &sentinel.Nested{Err: err}
			}
		}
		if errors.Is(err, aggregate.ErrRefused) {
			reply.Refused, reply.Repeated = true, true
		}
		if refused, ok := errors.AsType[*aggregate.RefusedError](err); ok {
			reply.Code, reply.Stored = refused.Code, true
		} else if code, stored := aggregate.KeyRefusal(handlerCtx); err != nil && stored && !errors.As(err, new(*PanicError)) {
			reply.Refused, reply.Code, reply.Stored = true, code, true // the same values that a repeat gets
		}
	}()
	defer b.recoverPanic(ctx, c, &err)
	if refusal != nil {
		return Reply{}, refusal
	}
	reply, err = state.route.handle(handlerCtx, filled)
	if errors.Is(err, ErrDuplicate) && state.keyed && aggregates.KeyRepeated(handlerCtx) {
		err = nil // the handler has rolled back a transaction of its own, which the command's key guards
	}
	if err != nil && c.refusedBeforeKey(handlerCtx, reply, err) {
		return c.preferFirstSuccess(handlerCtx, reply, err)
	}
	if err != nil {
		return state.refuseIfDeclared(handlerCtx, reply, err)
	}
	return state.completeToken(handlerCtx, reply), nil
}

// withRecovery converts a panic in h into an error, so that the outer middleware sees it like any other failure.
func (b *Bus) withRecovery(h Handler) Handler {
	return func(ctx context.Context, c *Command) (reply Reply, err error) {
		defer b.recoverPanic(ctx, c, &err)
		return h(ctx, c)
	}
}

// withDeferral replaces the result of a local step that was not stored. A dispatcher repeats the command, so the outer
// middleware would otherwise report a rejection twice.
func withDeferral(h Handler) Handler {
	return func(ctx context.Context, c *Command) (Reply, error) {
		reply, err := h(ctx, c)
		if c != nil && c.state != nil && c.state.stage != nil && !c.state.stage.Stored.Load() {
			return Reply{}, stage.ErrDeferred
		}
		return reply, err
	}
}

// recoverPanic, when deferred, logs a panic and stores a PanicError in *err.
func (b *Bus) recoverPanic(ctx context.Context, c *Command, err *error) {
	value := recover()
	if value == nil {
		return
	}
	b.logger.LogAttrs(context.WithoutCancel(ctx), slog.LevelError, "bus: panic", slog.String("type", c.Type), slog.String("id", c.ID.String()),
		slog.String("panic", safetext.DescribePanic(value)), slog.String("stack", safetext.PanicStack()))
	*err = &PanicError{Type: c.Type, ID: c.ID, Value: value}
}
