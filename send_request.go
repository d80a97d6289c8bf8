package daybook

import (
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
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
	if hasKey(opts) {
		return a.Enqueue(ctx, id, command, opts...)
	}
	prepare := func(key string) (bus.Command, error) {
		return a.bus.Prepare(context.WithoutCancel(ctx), a.payloadOf(command), slices.Concat([]bus.SendOption{bus.To(id)}, opts, []bus.SendOption{bus.WithKey(key)})...)
	}
	prepared, err := prepare("")
	if err != nil {
		return a.Enqueue(ctx, id, command, opts...) // which counts and returns that error
	}
	// The command is numbered as if it were sent, because a retry may send what this attempt queues.
	series := origin.Series{Store: a.identity.Epoch()}
	//lint:ignore SA1019 RouteInfo is deprecated only for applications.
	if a.bus.RouteInfo(prepared.Type).WithoutKey { // only its operation holds the key
		series.Name = "queued "
	}
	enqueue := func(key string) (uuid.UUID, error) {
		if executed, err := a.hasOutcome(ctx, prepared, key); err != nil {
			return uuid.Nil, err
		} else if !executed {
			return a.Enqueue(ctx, id, command, append(slices.Clip(opts), bus.WithKey(key))...)
		}
		repeat, err := prepare(key)
		if err != nil {
			return uuid.Nil, err
		}
		return a.enqueueRepeat(ctx, repeat)
	}
	err = request.Keys.Send(ctx, origin.Command{
		Series: series, Type: prepared.Type, Target: prepared.Target, Queued: true,
		Send: func(key string) (_ origin.State, err error) {
			switch operation, err = enqueue(key); {
			case err == nil, errors.Is(err, aggregate.ErrRefused), errors.Is(err, bus.ErrDuplicate):
				return origin.Own, err
			case errors.Is(err, eventstore.ErrReusedKey):
				return origin.Other, err
			case errors.Is(err, bus.ErrInvalidCommand):
				return origin.Free, err
			}
			return origin.Unknown, err
		},
		IsUsed: func(key string) (bool, error) {
			_, err := a.queue.Operation(ctx, prepared.Scope, keydetail.OperationID(prepared.Scope, key))
			if errors.Is(err, bus.ErrNoOperation) {
				return a.hasOutcome(ctx, prepared, key)
			}
			return err == nil, err
		},
	})
	return operation, err
}

// hasOutcome reports whether any command has been executed under key in the scope of c.
func (a *App) hasOutcome(ctx context.Context, c bus.Command, key string) (bool, error) {
	if key == "" {
		return false, nil
	}
	store, err := a.Open(ctx)
	if err != nil {
		return false, err
	}
	tenant, err := store.Tenant(ctx)
	if err != nil {
		return false, err
	}
	_, found, err := store.FirstOutcome(ctx, eventstore.Claim{Scope: tenancy.Scope(tenant, c.Scope), Key: key})
	if errors.Is(err, eventstore.ErrReusedKey) {
		return true, nil
	}
	return found, err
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
