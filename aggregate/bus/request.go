package bus

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/instrument"
)

// sendInRequest is [Bus.Send] for the handler of a request behind the middleware of package commandhttp.
func (b *Bus) sendInRequest(ctx context.Context, request *origin.Request, payload any, opts []SendOption) (reply Reply, err error) {
	ctx, end := request.Begin(origin.Without(ctx))
	opts = slices.Concat([]SendOption{InScope(request.Scope), WithClass(admission.Class(request.Class))}, opts)
	var given Command
	for _, opt := range opts {
		opt(&given)
	}
	switch err = request.Check(payload); {
	case err != nil:
	case given.Key != "" || given.ID != uuid.Nil:
		reply, err = b.Send(ctx, payload, opts...)
	default:
		reply, err = b.sendNumbered(ctx, request.Keys, payload, opts)
	}
	return reply, end(origin.Ending{
		Err: err, Stream: reply.Stream, Token: reply.Token, Repeated: reply.Repeated, Refused: reply.Refused, Stored: reply.Stored, Code: reply.Code,
	})
}

// sendNumbered sends a command under one of keys.
func (b *Bus) sendNumbered(ctx context.Context, keys *origin.Keys, payload any, opts []SendOption) (reply Reply, err error) {
	// The fixed key keeps the target the same in each attempt, also if it is derived from the key.
	c, r, _, err := b.newCommand(ctx, payload, append(slices.Clip(opts), WithKey("-")))
	if err != nil {
		return Reply{}, err
	}
	var series origin.Series
	if app := instrument.OfBus(b); app != nil {
		series.Store = app.Epoch()
	}
	if r.withoutKey { // nothing is stored under its key, but its handler may derive others from it
		series.Name = fmt.Sprintf("%s %+q ", c.Type, c.Target)
	}
	var sendErr error
	err = keys.Send(ctx, origin.Command{
		Series: series, Type: c.Type, Target: c.Target,
		Send: func(key string) (origin.State, error) {
			reply, sendErr = b.Send(ctx, payload, append(slices.Clip(opts), WithKey(key))...)
			return stateOfKey(key, reply, sendErr), sendErr
		},
		IsUsed: func(key string) (bool, error) { return b.isUsed(ctx, c, r, key) },
	})
	if err != nil && sendErr != nil && !errors.Is(err, sendErr) {
		reply = Reply{}
	}
	return reply, err
}

// stateOfKey says what key holds after a command under it has ended with reply and err.
func stateOfKey(key string, reply Reply, err error) origin.State {
	reused, isReused := errors.AsType[*eventstore.ReusedKeyError](err)
	switch {
	case isReused && reused.Key == key:
		return origin.Other
	case err == nil, reply.Stored, errors.Is(err, ErrExpired), errors.Is(err, ErrDuplicate):
		return origin.Own
	case reply.Refused, errors.Is(err, ErrInvalidCommand), errors.Is(err, ErrForbidden), errors.Is(err, aggregate.ErrVersion):
		return origin.Free
	}
	return origin.Unknown
}

// isUsed reports whether key has an outcome in the scope of c.
func (b *Bus) isUsed(ctx context.Context, c Command, r *route, key string) (used bool, err error) {
	if b.keying == nil || r.withoutKey {
		return false, nil
	}
	c.Key, c.state = key, &dispatchState{bus: b, route: r, base: ctx}
	_, err = b.keying(func(ctx context.Context, c *Command) (Reply, error) {
		store := c.state.outcomes
		c.state.duplicate = true // the key is not meant to be used
		tenant, err := ability.Of(store).Tenant(ctx)
		if err == nil {
			_, used, err = store.FirstOutcome(ctx, eventstore.Claim{Scope: tenancy.Scope(tenant, c.Scope), Key: key})
		}
		return Reply{}, err
	})(c.withMetadata(ctx), &c)
	if errors.Is(err, eventstore.ErrReusedKey) {
		return true, nil
	}
	return used, err
}
