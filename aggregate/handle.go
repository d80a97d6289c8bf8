package aggregate

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
)

// Result describes the outcome of [Repository.Handle].
type Result[S any] struct {
	// State is the state after the command, as a load at Version would return it. The caller owns it. For a duplicate
	// it is the state after the original call; see StateErr. It is zero for a duplicate of a refused command.
	State S
	// Version is the aggregate's version after the command, or the loaded version if nothing was written.
	Version eventstore.Version
	// Written is the number of events that the command wrote when it was first executed.
	Written int
	// Token lets a reader wait until it sees the events; see [eventstore.Token]. It is zero if nothing was written.
	// The token of a bus's reply also covers what the command has only read.
	Token eventstore.Token
	// Repeated reports that the command was a duplicate, and that this is the result of the original call.
	Repeated bool
	// Attempts is the number of times that the command was decided. It is 0 if a duplicate was detected first.
	Attempts int
	// Merged counts the conflicts that were resolved without deciding again; see [Unaffected].
	Merged int
	// StateErr is set if State could not be loaded. The command has still taken effect.
	StateErr error
	// Value is the result that [Returns] declares, or nil without that option.
	Value any
}

type versionOption struct{ want eventstore.ExpectedVersion }

func (o versionOption) applyHandle(c *handleConfig) { c.expectedVersion = &o.want }

// IfVersion makes Handle return a [*VersionError] unless the aggregate is at the expected version, both when it is
// loaded and when its events are stored. Use it when the caller acts on a version that it has seen, as with the
// If-Match header. A duplicate is not checked, because the original call was. In the handler of a command that expects
// a version, the aggregate must have that one too, unless v is [eventstore.AnyVersion].
//
// [Transact] rejects this option with [ErrMisuse]. Compare [Member.Version] instead.
func IfVersion(v eventstore.ExpectedVersion) HandleOption { return versionOption{v} }

type withoutStateOption struct{}

func (withoutStateOption) applyHandle(c *handleConfig) { c.discardsState = true }

// WithoutState tells Handle that its caller ignores [Result.State], which saves a copy.
func (internals) WithoutState() HandleOption { return withoutStateOption{} }

// NewIDOption is the option that [NewID] returns.
type NewIDOption struct{}

func (NewIDOption) applyHandle(c *handleConfig) { c.creates = true }

// NewID declares that a command creates an aggregate whose ID the server makes. Pass it to daybook.Command or
// bus.HandleAddressed, and send the command with the id "". The reply and the finished operation have the ID in Stream.
//
// The ID is a UUID that is derived from the tenant, the scope, the idempotency key and the command's name. A retry
// therefore gets the same one in any process. It is no secret. The command never adds to an aggregate that has events: a
// key that is reused after its outcome has expired is refused with [ErrExists].
//
// Handle and [Transact] reject this option with [ErrMisuse]. Use [Member.Create] with an ID of your own.
func NewID() NewIDOption { return NewIDOption{} }

// Handle executes a command on one aggregate. It loads the aggregate, calls decide with its state, and appends the
// returned events, provided that the aggregate is still at the loaded version.
//
//	result, err := accounts.Handle(ctx, "42", account.Withdraw{Cents: 40}.Decide)
//
// After a conflict or a busy database, Handle loads the new events and decides again; see [Retry] and [Unaffected].
// decide may therefore run more than once. It must have no side effects, and a change that it makes to the state is
// lost. Pass the time, the actor and random values as fields of the command; a bus can set them, see bus.TypeOf.
//
// In the handler of a command or of a request, and in a function that Daybook retries, decide runs last on the state
// that the first call saw if the command is the duplicate of a success. A variable that it sets then has its first
// value. Elsewhere a duplicate may skip decide, so take a result from [Returns] or [Result.State].
//
// If decide returns no events, Handle succeeds without writing or checking the version. If decide returns an error,
// Handle returns that error unchanged, together with the loaded state. If decide panics, the panic propagates. Nothing
// is written in either case. For other errors, see [Transact].
//
// Within a process, commands on one aggregate are decided in arrival order, and those that wait share a transaction; see
// [Transact]. Event metadata comes from ctx; see [eventstore.WithMetadata].
func (r *Repository[S, E]) Handle(ctx context.Context, id string, decide func(S) ([]E, error), opts ...HandleOption) (Result[S], error) {
	result, err := r.core.handle(ctx, id, func(state stateBox) ([]any, error) { return decideOn(state, decide) }, opts)
	return Result[S]{
		State: unbox[S](result.State), Version: result.Version, Written: result.Written, Token: result.Token,
		Repeated: result.Repeated, Attempts: result.Attempts, Merged: result.Merged, StateErr: result.StateErr, Value: result.Value,
	}, err
}

func (r *repository) handle(ctx context.Context, id string, decide decider, opts []HandleOption) (Result[stateBox], error) {
	tenant, err := r.abilities.Tenant(ctx)
	if err != nil {
		return Result[stateBox]{}, wrapStoreError("handle "+r.typ.stream(id).String(), err)
	}
	defer copies.Decide(ctx)()
	ctx = copies.Without(ctx)
	short := r.typ.stream(id)
	stream := short.InTenant(tenant)
	c := command{
		store: r.store, abilities: r.abilities, tenant: tenant, operation: handleOperation(short), name: "handle " + r.typ.category,
		config:  handleConfig{retry: r.retry, observer: r.observer, expectedVersion: versionFromContext(ctx)},
		streams: []eventstore.StreamID{stream},
	}
	for _, opt := range opts {
		opt.applyHandle(&c.config)
	}
	if err := c.config.returns.check(r.typ); err != nil {
		return Result[stateBox]{}, misuse("%v", err)
	}
	if c.config.creates && keydetail.HandlerFrom(ctx).Target != short.String() {
		return Result[stateBox]{}, misuse("Handle cannot make an ID: pass NewID to daybook.Command or bus.HandleAddressed, or use Member.Create")
	}
	c.config.refusals = append(c.config.refusals, r.typ.refusals...)
	if r.useQueues {
		c.queues = []queueKey{{r.store, stream}}
	}
	c.uses = new(cacheUses)
	defer c.uses.end()
	c.uses.add(r.cache, stream) // the wait in the queue counts too
	var m *member
	sent := c.pendingVersion(ctx)
	c.run = func(w *Work) error {
		ref := r.in(w, id)
		m = ref.m
		if want := c.config.expectedVersion; want != nil {
			have, err := ref.version()
			if err != nil {
				return err
			}
			if sent != nil && *want != eventstore.AnyVersion && want.Holds(have) {
				want = sent // the handler's own version does not replace that of its command
			}
			if !want.Holds(have) {
				return &VersionError{Stream: short, Want: *want, Have: have}
			}
		}
		run := ref.decide
		if c.config.creates {
			run = ref.create
		}
		if err := run(decide); err != nil {
			return err
		}
		return m.setResult(c.config.returns)
	}
	c.covered, ctx = covered.Take(ctx)
	receipt, err := c.execute(ctx)
	c.cover(err)
	keydetail.NoteCall(ctx, c.effect(receipt, err), err)
	err = c.identifyRefusal(ctx, err)
	c.observe(receipt, err)
	result := Result[stateBox]{Attempts: receipt.Attempts, Merged: receipt.Merged, Repeated: receipt.Repeated, Token: receipt.Token}
	switch {
	case receipt.Repeated && (err == nil || errors.Is(err, ErrDuplicate)):
		result.Written = receipt.events[stream]
		result.Version = receipt.Versions[short]
		r.loadOriginalState(ctx, stream, &result, receipt)
		if _, known := receipt.events[stream]; known && c.config.returns != nil { // a replay knows no outcome
			var readErr error
			if result.Value, readErr = r.firstResult(ctx, c.config.returns, id, stream, result, receipt.Result); readErr != nil {
				err = wrapStoreError(c.operation, fmt.Errorf("the command has taken effect, but its result cannot be read: %w", readErr))
			}
		}
	case receipt.Repeated:
	case err == nil:
		result.Version, result.Written = m.version(), len(m.pending)
		result.State, result.StateErr = c.finalState(m)
		result.Value = m.work.value
	case m != nil && m.work.failed == nil && len(m.pending) == 0 && !m.base.recalled:
		// The command failed after loading, so report the state that it saw.
		result.Version = m.base.version
		result.State, result.StateErr = c.finalState(m)
	}
	return result, err
}

// finalState returns the state for the result of Handle.
func (c *command) finalState(m *member) (stateBox, error) {
	if !m.lent || c.config.discardsState {
		return m.state, nil
	}
	return m.refold()
}

// loadOriginalState fills in the result of a duplicate with the state after the original call.
func (r *repository) loadOriginalState(ctx context.Context, stream eventstore.StreamID, result *Result[stateBox], receipt Receipt) {
	_, known := receipt.events[stream]
	version := result.Version
	current, err := r.load(ctx, stream) // usually the stream has not changed since, and this load can use the cache
	if err == nil && known && current.version != version {
		current, err = r.loadAt(ctx, stream, version)
	}
	if err != nil {
		result.StateErr = fmt.Errorf("aggregate: load %s: %w", stream, err)
		return
	}
	result.State, result.Version = current.state, current.version
}
