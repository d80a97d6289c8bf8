package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// enqueueInRequest is [App.Enqueue] for the handler of a request behind the middleware of package commandhttp.
func (a *App) enqueueInRequest(ctx context.Context, request *origin.Request, id string, command any,
	opts []bus.SendOption) (operation uuid.UUID, err error) {
	ctx, end := request.Begin(origin.Without(ctx))
	defer func() { err = end(origin.Ending{Err: err}) }()
	if err := request.Check(command); err != nil {
		return uuid.Nil, err
	}
	opts = slices.Concat([]bus.SendOption{bus.InScope(request.Scope), bus.WithClass(admission.Class(request.Class))}, opts)
	var given bus.Command
	for _, opt := range opts {
		opt(&given)
	}
	err = request.Conditional(ctx, given.Expected != nil, func(expected *eventstore.ExpectedVersion) (err error) {
		if expected != nil {
			opts = append(opts, bus.IfVersion(*expected))
		}
		if given.ID == uuid.Nil && request.Keys.Covers(given.Key) {
			operation, err = a.enqueueUnder(ctx, request.Keys, given.Key, id, command, opts)
		} else {
			operation, err = a.Enqueue(ctx, id, command, opts...)
		}
		return err
	})
	return operation, err
}

// enqueueUnder queues a command under one of keys. given is the key that its sender has passed.
func (a *App) enqueueUnder(ctx context.Context, keys *origin.Keys, given, id string, command any,
	opts []bus.SendOption) (operation uuid.UUID, err error) {
	prepare := func(ctx context.Context, key string) (bus.Command, error) {
		return a.bus.Prepare(context.WithoutCancel(ctx), a.payloadOf(command), slices.Concat([]bus.SendOption{bus.To(id)}, opts, []bus.SendOption{bus.WithKey(key)})...)
	}
	prepared, err := prepare(ctx, "")
	if err != nil {
		return a.Enqueue(ctx, id, command, opts...) // which counts and returns that error
	}
	// The command is numbered as if it were sent, because a retry may send what this attempt queues.
	series := origin.Series{Store: a.identity.Epoch()}
	if inner.Of(a.bus).RouteInfo(prepared.Type).WithoutKey { // only its operation holds the key
		series.Name = "queued "
	}
	place := origin.Place{Store: a.store, Scope: prepared.Scope, Tenant: prepared.Metadata.Tenant}
	enqueue := func(ctx context.Context, key string) (_ uuid.UUID, err error) {
		executed := false
		if key != "" {
			if executed, err = place.Holds(ctx, key); err != nil {
				return uuid.Nil, err
			}
		}
		if !executed {
			return a.Enqueue(ctx, id, command, append(slices.Clip(opts), bus.WithKey(key))...)
		}
		repeat, err := prepare(ctx, key)
		if err != nil {
			return uuid.Nil, err
		}
		return a.enqueueRepeat(ctx, repeat)
	}
	err = keys.Send(ctx, origin.Command{
		Key: given, Series: series, Type: prepared.Type, Target: prepared.Target,
		Send: func(ctx context.Context, key string) (_ origin.State, err error) {
			switch operation, err = enqueue(ctx, key); {
			case err == nil:
				return origin.Own, err
			case errors.Is(err, aggregate.ErrRefused), errors.Is(err, bus.ErrDuplicate):
				return origin.Repeated, err
			case errors.Is(err, eventstore.ErrReusedKey):
				return origin.Other, err
			case errors.Is(err, bus.ErrInvalidCommand):
				return origin.Free, err
			}
			return origin.Unknown, err
		},
		Place: place,
		IsQueued: func(ctx context.Context, key string) (bool, error) {
			_, err := a.queue.Operation(ctx, prepared.Scope, keydetail.OperationID(prepared.Scope, key))
			if errors.Is(err, bus.ErrNoOperation) {
				return false, nil
			}
			return err == nil, err
		},
	})
	return operation, err
}

// enqueueRepeat queues a command whose key has an outcome, if that is the command's own. The queue alone would accept
// another command too, and fail it later.
func (a *App) enqueueRepeat(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	reused := &eventstore.ReusedKeyError{Scope: c.Scope, Key: c.Key}
	operation, err := a.enqueueUnlessInvalid(ctx, c, &bus.InvalidCommandError{Type: c.Type, ID: c.ID, Err: reused})
	if errors.Is(err, reused) {
		return uuid.Nil, reused
	}
	return operation, err
}

// appendInRequest appends events for the handler of such a request, unless that would ignore its key or precondition.
// Events with IDs need no key, because the IDs identify a repeat.
func (l *lazyStore) appendInRequest(ctx context.Context, request *origin.Request, writes []eventstore.Write) (result eventstore.AppendResult, err error) {
	var done covered.Set
	ctx = covered.With(origin.Without(ctx), &done)
	unkeyed := request.Keys.HasKey() && slices.ContainsFunc(writes, func(w eventstore.Write) bool {
		return slices.ContainsFunc(w.Events, func(e eventstore.EventData) bool { return e.ID == uuid.Nil })
	})
	err = request.Conditional(ctx, hasVersion(writes), func(expected *eventstore.ExpectedVersion) (err error) {
		switch {
		case expected != nil:
			err = errors.New("it would ignore the request's precondition: send a command, or set Write.Expected")
		case unkeyed && joined.Active(ctx):
			err = l.guard(ctx, request)
		case unkeyed:
			err = errors.New("it would ignore the request's idempotency key, so a retry would repeat it: " +
				"send a command, or call AppendOnce with the key commandhttp.KeyFor(ctx, name)")
		}
		if err != nil {
			return fmt.Errorf("daybook: append: %w", err)
		}
		result, err = l.Append(ctx, writes...)
		return err
	})
	request.NoteWrite(ctx, &done, origin.Ending{Err: err, Token: result.Token, Repeated: result.Repeated})
	return result, err
}

// guard makes the key of a request guard the transaction of ctx, before a write that has no key.
func (l *lazyStore) guard(ctx context.Context, request *origin.Request) error {
	scope := cmp.Or(request.Scope, aggregates.ScopeOf(eventstore.MetadataFrom(ctx)))
	return request.Keys.Guard(ctx, origin.Series{Store: l.Epoch()}, origin.Place{Store: l, Scope: scope})
}

func hasVersion(writes []eventstore.Write) bool {
	return slices.ContainsFunc(writes, func(w eventstore.Write) bool { return w.Expected != eventstore.AnyVersion })
}
