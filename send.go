package daybook

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/app/endings"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/command/validation"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/placement"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Send executes a registered command on the aggregate with the given id, in this process. The command may be a value or
// a pointer. The reply has a consistency token for reading your own write.
//
// With [bus.WithKey], a repeated request returns its first result. The same key with a different command or id causes
// an [*eventstore.ReusedKeyError]. A command handler may run more than once, so a command that it sends needs a key or
// [bus.WithID]. A scheduled job and the function of a saga.Call need neither: their retries repeat no command.
//
// A deadline of ctx limits this call, not the command: after a timeout, retry with the same key.
func (a *App) Send(ctx context.Context, id string, command any, opts ...bus.SendOption) (_ bus.Reply, err error) {
	defer a.attributeOutage(ctx, &err)
	if err := a.checkSend(ctx, command, opts); err != nil {
		return bus.Reply{}, err
	}
	reply, err := a.bus.Send(ctx, a.payloadOf(command), append([]bus.SendOption{bus.To(id)}, opts...)...)
	endings.CountUnknown(&a.tally, err)
	return reply, err
}

// Enqueue validates a command, stores it for a process with the [Sagas] role and returns the ID of its operation; see
// [App.Queue]. Its arguments are those of [App.Send]. A deadline of ctx limits this call, not the command.
//
// A repeat under the same key returns the first operation, even if the command would no longer pass its Validate.
func (a *App) Enqueue(ctx context.Context, id string, command any, opts ...bus.SendOption) (_ uuid.UUID, err error) {
	defer a.attributeOutage(ctx, &err)
	if err := a.checkSend(ctx, command, opts); err != nil {
		return uuid.Nil, err
	}
	if request := origin.From(ctx); request != nil {
		return a.enqueueInRequest(ctx, request, id, command, opts)
	}
	payload := a.payloadOf(command)
	prepared, err := a.bus.Prepare(context.WithoutCancel(ctx), payload, append([]bus.SendOption{bus.To(id)}, opts...)...)
	if err != nil {
		endings.CountUnknown(&a.tally, err)
		return uuid.Nil, fmt.Errorf("daybook: enqueue: %w", err)
	}
	var invalid error
	if err := validation.CheckCopy(payload); err != nil {
		invalid = &bus.InvalidCommandError{Type: prepared.Type, ID: prepared.ID, Err: err}
	}
	switch attempt := keydetail.AttemptFrom(ctx); {
	case hasKey(opts):
		return a.enqueueUnlessInvalid(ctx, prepared, invalid)
	case attempt != nil && !joined.Active(ctx): // in a transaction, the command belongs to the commit, even if it is a repeat
		return a.enqueueInAttempt(ctx, attempt, prepared, invalid)
	case invalid != nil:
		return uuid.Nil, invalid
	}
	return a.enqueue(ctx, prepared)
}

// enqueueInAttempt queues a command without a key for a function that Daybook retries, under a key from the attempt.
func (a *App) enqueueInAttempt(ctx context.Context, attempt *keydetail.Attempt, prepared bus.Command, invalid error) (_ uuid.UUID, err error) {
	var operation uuid.UUID
	series := strings.Join([]string{prepared.Metadata.Tenant, "enqueue", prepared.Type, prepared.Target}, "\x00")
	//lint:ignore SA1019 RouteInfo is deprecated only for applications.
	if a.bus.RouteInfo(prepared.Type).MakesID { // it has no target yet, and a retry must find it among any number of others
		series += string(personal.Redacted(prepared.Data))
	}
	attempt.Write(ctx, series, "enqueue "+prepared.Type, func(key string) keydetail.Verdict {
		prepared.Key = key
		operation, err = a.enqueueUnlessInvalid(ctx, prepared, invalid)
		switch {
		case errors.Is(err, eventstore.ErrReusedKey):
			return keydetail.Different
		case err != nil:
			return keydetail.Unused
		}
		return keydetail.Stored
	})
	return operation, err
}

// enqueueUnlessInvalid queues a command that has a key. invalid is the error of its validation, or nil. It does not count
// if the same command was queued or executed under that key, because queueing it again then leads to its first outcome.
func (a *App) enqueueUnlessInvalid(ctx context.Context, prepared bus.Command, invalid error) (uuid.UUID, error) {
	if invalid != nil {
		repeat := prepared
		keydetail.SetInvalid(&repeat, invalid)
		if operation, err := a.enqueue(ctx, repeat); !errors.Is(err, invalid) {
			return operation, err
		}
		if _, err := a.bus.Dispatch(ctx, repeat); err != nil {
			return uuid.Nil, err
		}
	}
	return a.enqueue(ctx, prepared)
}

func (a *App) enqueue(ctx context.Context, prepared bus.Command) (uuid.UUID, error) {
	if !joined.Active(ctx) {
		operation, err := a.queue.Enqueue(ctx, prepared)
		if errors.Is(err, postgres.ErrNoRange) { // the first write after a failover
			if store, openErr := a.Open(ctx); openErr == nil && store.EnsureRanges(ctx) == nil {
				return a.queue.Enqueue(ctx, prepared)
			}
		}
		return operation, err
	}
	var operation uuid.UUID
	err := a.writeInTx(ctx, func(ctx context.Context, _ pgx.Tx) (err error) {
		operation, err = a.queue.Enqueue(ctx, prepared)
		return err
	})
	return operation, err
}

// checkSend opens the App. It rejects a nested command without a key, which a retry of the outer handler would repeat.
// The commands of a saga's call need none, because only Daybook repeats a call.
func (a *App) checkSend(ctx context.Context, command any, opts []bus.SendOption) error {
	if stage.IsDeciding(ctx) {
		return errWriteWhileDeciding
	}
	//lint:ignore SA1019 RouteInfo is deprecated only for applications.
	if outer, nested := bus.CommandFrom(ctx); nested && !a.bus.RouteInfo(outer.Type).Call && !hasKey(opts) {
		return fmt.Errorf("daybook: the handler of %q sends %T without a key, so a retry would repeat it: "+
			"use aggregate.Transact, or pass bus.WithKey with a distinct key derived from bus.CommandFrom(ctx); "+
			"register a handler that only sends commands with bus.WithoutKey()", outer.Type, command)
	}
	_, err := a.open(ctx)
	return err
}

// hasKey reports whether opts give a command an idempotency key or an ID.
func hasKey(opts []bus.SendOption) bool {
	var c bus.Command
	for _, opt := range opts {
		opt(&c)
	}
	return c.Key != "" || c.ID != uuid.Nil
}

// payloadOf dereferences a pointer, unless the pointer type itself is registered.
func (a *App) payloadOf(command any) any {
	if v := reflect.ValueOf(command); v.Kind() == reflect.Pointer && !v.IsNil() && a.bus.Knows(v.Type()) != nil {
		return v.Elem().Interface()
	}
	return command
}

// attributeOutage adds the App's shard to an outage. If the caller is a worker of another App, it also keeps that worker
// from taking the outage for its own.
func (a *App) attributeOutage(ctx context.Context, err *error) {
	if !errors.Is(*err, eventstore.ErrUnavailable) || outage.Elsewhere(*err) {
		return
	}
	if a.cfg.shard != "" {
		*err = placement.Blame(a.cfg.shard, *err)
	}
	env, _ := instrument.EnvFrom(ctx)
	if caller, ok := env.Pool.(*service.Pool); ok {
		if r := a.opened.Load(); r == nil || r.pool != caller {
			*err = outage.MarkElsewhere(*err)
		}
	}
}
