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
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/command/validation"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Send executes a registered command on the aggregate with the given id, in this process. The command may be a value or
// a pointer. The reply has a consistency token for reading your own write.
//
// With [bus.WithKey], a repeated request returns its first result. The same key with a different command or id causes
// an [*eventstore.ReusedKeyError]. A command handler may run more than once, so a command that it sends needs a key or
// [bus.WithID]. A scheduled job, the function of a saga.Call and the handler of an inbox need neither: their retries
// repeat no command.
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
	if request, err := origin.From(ctx); err != nil {
		return uuid.Nil, err
	} else if request != nil {
		return a.enqueueInRequest(ctx, request, id, command, opts)
	}
	payload, attempt, keyed := a.payloadOf(command), keydetail.AttemptFrom(ctx), hasKey(opts)
	opts = append([]bus.SendOption{bus.To(id)}, opts...)
	if attempt != nil && !keyed {
		opts = append(opts, bus.WithKey("-")) // the attempt replaces it
	}
	prepared, err := a.bus.Prepare(context.WithoutCancel(ctx), payload, opts...)
	if err != nil {
		endings.CountUnknown(&a.tally, err)
		return uuid.Nil, fmt.Errorf("daybook: enqueue: %w", err)
	}
	var invalid error
	if err := validation.CheckCopy(payload); err != nil {
		invalid = &bus.InvalidCommandError{Type: prepared.Type, ID: prepared.ID, Err: err}
	}
	if keyed && invalid == nil { // an invalid command stores nothing, and must keep no lock
		if sent, err := a.wasSent(ctx, prepared); err != nil {
			return uuid.Nil, err
		} else if sent {
			return a.enqueueRepeat(ctx, prepared)
		}
	}
	switch {
	case keyed:
		operation, err := a.enqueueUnlessInvalid(ctx, prepared, invalid)
		if err == nil {
			keydetail.NoteKey(ctx)
		}
		return operation, err
	case attempt != nil:
		return a.enqueueInAttempt(ctx, attempt, prepared, payload, invalid)
	case invalid != nil:
		return uuid.Nil, invalid
	}
	return a.enqueueUnlessInvalid(ctx, prepared, nil)
}

// enqueueInAttempt queues a command without a key for a function that Daybook retries, under a key from the attempt.
func (a *App) enqueueInAttempt(ctx context.Context, attempt *keydetail.Attempt, prepared bus.Command, payload any, invalid error) (_ uuid.UUID, err error) {
	var operation uuid.UUID
	w := keydetail.Write{
		Series:    strings.Join([]string{prepared.Metadata.Tenant, "enqueue", prepared.Type, prepared.Target}, "\x00"),
		Operation: "enqueue " + prepared.Type,
	}
	if inner.Of(a.bus).RouteInfo(prepared.Type).MakesID {
		w.Former = w.Series + string(personal.Redacted(a.withoutZones(prepared, payload)))
	}
	var found bus.Operation
	w.IsUsed = func(key string) (bool, error) {
		var err error
		found, err = a.queue.Operation(eventstore.WithMetadata(ctx, prepared.Metadata), prepared.Scope, keydetail.OperationID(prepared.Scope, key))
		if errors.Is(err, bus.ErrNoOperation) {
			return false, nil
		}
		return err == nil, err
	}
	w.Try = func(key string) keydetail.Verdict {
		prepared.Key = key
		var repeated bool
		operation, repeated, err = a.addUnlessInvalid(ctx, prepared, invalid)
		switch {
		case errors.Is(err, eventstore.ErrReusedKey):
			if used, _ := w.IsUsed(key); used && found.State == bus.OperationRefused {
				return keydetail.Different
			}
			return keydetail.Varied
		case err != nil:
			return keydetail.Unused
		case repeated:
			err = duplicateInQueue(ctx, prepared, operation)
			return keydetail.Repeated
		}
		return keydetail.Stored
	}
	if err := attempt.Write(ctx, w); err != nil {
		return uuid.Nil, fmt.Errorf("daybook: %w", err)
	}
	return operation, err
}

// withoutZones returns the data of a prepared command with its times in UTC, as release 0.7 has stored it.
func (a *App) withoutZones(prepared bus.Command, payload any) []byte {
	times := roundtrip.Times(payload)
	for path, t := range times {
		times[path] = t.UTC()
	}
	if inUTC, err := a.bus.Encode(roundtrip.WithTimes(payload, times)); err == nil {
		return inUTC.Data
	}
	return prepared.Data
}

// enqueueUnlessInvalid queues a command that has a key. invalid is the error of its validation, or nil. It does not count
// if the same command was queued or executed under that key, because queueing it again then leads to its first outcome.
func (a *App) enqueueUnlessInvalid(ctx context.Context, prepared bus.Command, invalid error) (uuid.UUID, error) {
	operation, repeated, err := a.addUnlessInvalid(ctx, prepared, invalid)
	if err == nil && repeated {
		err = duplicateInQueue(ctx, prepared, operation)
	}
	return operation, err
}

// duplicateInQueue returns the error for a command that was queued earlier, or nil outside a caller's transaction.
func duplicateInQueue(ctx context.Context, prepared bus.Command, operation uuid.UUID) error {
	if !keydetail.MustRollBack(ctx) {
		return nil
	}
	return &bus.DuplicateError{Type: prepared.Type, Reply: bus.Reply{Repeated: true}, Operation: operation}
}

// addUnlessInvalid implements enqueueUnlessInvalid. repeated reports that the command was queued or executed before.
func (a *App) addUnlessInvalid(ctx context.Context, prepared bus.Command, invalid error) (_ uuid.UUID, repeated bool, _ error) {
	if invalid == nil {
		return a.add(ctx, prepared)
	}
	repeat := prepared
	keydetail.SetInvalid(&repeat, invalid)
	if operation, repeated, err := a.add(ctx, repeat); !errors.Is(err, invalid) {
		return operation, repeated, err
	}
	if _, err := a.bus.Dispatch(ctx, repeat); err != nil {
		return uuid.Nil, false, err
	}
	operation, _, err := a.add(ctx, prepared)
	return operation, true, err
}

// add stores a command in the queue, in the transaction of ctx if there is one.
func (a *App) add(ctx context.Context, prepared bus.Command) (operation uuid.UUID, repeated bool, err error) {
	add := func(ctx context.Context, _ pgx.Tx) (err error) {
		operation, repeated, err = a.queue.Add(ctx, prepared)
		return err
	}
	if joined.Active(ctx) {
		err = a.writeInTx(ctx, add)
	} else if err = add(ctx, nil); errors.Is(err, postgres.ErrNoRange) { // the first write after a failover
		if store, openErr := a.openStore(ctx); openErr == nil && store.EnsureRanges(ctx) == nil {
			err = add(ctx, nil)
		}
	}
	return operation, repeated, err
}

// checkSend opens the App. It rejects a nested command without a key, which a retry of the outer handler would repeat.
// The commands of a saga's call need none, because only Daybook repeats a call.
func (a *App) checkSend(ctx context.Context, command any, opts []bus.SendOption) error {
	if stage.IsDeciding(ctx) {
		return errWriteWhileDeciding
	}
	if outer, nested := bus.CommandFrom(ctx); nested && !inner.Of(a.bus).RouteInfo(outer.Type).Call && !hasKey(opts) {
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
	if v := reflect.ValueOf(command); v.Kind() == reflect.Pointer && !v.IsNil() && inner.Of(a.bus).Knows(v.Type()) != nil {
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
