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
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
)

// sendInRequest is [Bus.Send] for the handler of a request behind the middleware of package commandhttp.
func (b *Bus) sendInRequest(ctx context.Context, request *origin.Request, payload any, opts []SendOption) (reply Reply, err error) {
	ctx, end := request.Begin(origin.Without(ctx))
	opts = slices.Concat([]SendOption{InScope(request.Scope), WithClass(admission.Class(request.Class))}, opts)
	var given Command
	for _, opt := range opts {
		opt(&given)
	}
	send := func(expected *eventstore.ExpectedVersion) (err error) {
		opts := opts
		if expected != nil {
			opts = append(slices.Clip(opts), IfVersion(*expected))
		}
		if given.ID == uuid.Nil && request.Keys.Covers(given.Key) {
			reply, err = b.sendUnder(ctx, request.Keys, given.Key, payload, opts)
		} else {
			reply, err = b.Send(ctx, payload, opts...)
		}
		return err
	}
	if err = request.Check(payload); err == nil {
		err = request.Conditional(ctx, given.Expected != nil, send)
	}
	return reply, end(origin.Ending{
		Err: err, Stream: reply.Stream, Token: reply.Token, Repeated: reply.Repeated, Refused: reply.Refused, Stored: reply.Stored, Code: reply.Code,
	})
}

// sendUnder sends a command under one of keys. given is the key that its sender has passed.
func (b *Bus) sendUnder(ctx context.Context, keys *origin.Keys, given string, payload any, opts []SendOption) (reply Reply, err error) {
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
		Key: given, Series: series, Type: c.Type, Target: c.Target,
		Send: func(ctx context.Context, key string) (origin.State, error) {
			reply, sendErr = b.Send(ctx, payload, append(slices.Clip(opts), WithKey(key))...)
			return stateOfKey(key, reply, sendErr), sendErr
		},
		Place: origin.Place{Store: b.outcomes, Scope: c.Scope, Tenant: c.Metadata.Tenant},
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
	case errors.Is(err, ErrDuplicate), reply.Repeated && (err == nil || reply.Stored):
		return origin.Repeated
	case err == nil, reply.Stored, errors.Is(err, ErrExpired):
		return origin.Own
	case reply.Refused, errors.Is(err, ErrInvalidCommand), errors.Is(err, ErrForbidden), errors.Is(err, aggregate.ErrVersion):
		return origin.Free
	}
	return origin.Unknown
}
