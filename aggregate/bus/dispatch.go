package bus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/ctxvalue/origin"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// dispatchState is shared by the bus and its middleware during one dispatch. It is not safe for concurrent use.
type dispatchState struct {
	bus   *Bus
	route *route
	// base is the caller's context, without the command's deadline.
	base context.Context
	// stage is set if a saga executes the command in its own transaction.
	stage *stage.Command
	// attempts counts the decisions of all runs of the handler.
	attempts int
	// keyed is set by Idempotent. It makes a retry after an unconfirmed append safe.
	keyed bool
	// outcomes is the store of Idempotent, and keyOptions are the options of its key, if keyed is set.
	outcomes   eventstore.OnceAppender
	keyOptions []aggregate.KeyOption
	// private holds the command's key if Send generated it and no other call can use it.
	private keydetail.Private
	// generatedKey is the command's key if Send generated it. No earlier call has an outcome under it.
	generatedKey string
	// now is the time in the fields with the tag daybook:"now", or zero without such a field.
	now time.Time
	// keyID is the ID that follows from the command's key, or zero if the command has come with another.
	keyID uuid.UUID
	// invalid is the error of Validate, if it has let the command pass as a duplicate.
	invalid error
	// duplicate is set if the bus itself has answered with the command's first outcome.
	duplicate bool
	// late is set if the last run skipped the handler because the deadline had passed.
	late bool
	// settled is set if the key already has an outcome. The handler then runs despite the deadline, to return that
	// outcome.
	settled bool
	// succeeded is set once middleware of Observing has seen the command succeed.
	succeeded bool
	// ending is set by Bus.End, which never calls the handler.
	ending bool
	// queued is set if a dispatcher retries the command.
	queued bool
	// firstData is the command as an earlier attempt of its sender has encoded it, or nil; see [Bus.takePlace].
	firstData []byte
	// empty is set if the command must not store events; see [keydetail.Write.TryEmpty].
	empty bool
	// identity is shared by the attempts of all runs of the handler; see [Command.newAttempt].
	identity string
	// spent is set if the key already held a refusal or an expiry.
	spent bool
	// declared has the code of a refusal that is not stored under the key.
	declared keydetail.Declared
	// covered has what the handler has written or decided on.
	covered covered.Set
	// handled is set once the handler has been called.
	handled bool
}

// Send executes a command in this process and returns its result. The Go type of payload selects the handler. Send has
// the same effect as [Bus.Prepare] followed by [Bus.Dispatch], which describes the errors.
//
// A deadline of ctx becomes the command's deadline, unless [Config.RetryableTimeouts] is set.
func (b *Bus) Send(ctx context.Context, payload any, opts ...SendOption) (reply Reply, err error) {
	c := Command{}
	defer b.recoverPanic(ctx, &c, &err)
	if request, err := origin.From(ctx); err != nil {
		return Reply{}, err
	} else if request != nil {
		return b.sendInRequest(ctx, request, payload, opts)
	}
	inherited := ctx
	if b.retryableTimeouts {
		inherited = context.WithoutCancel(ctx)
	}
	built, route, generated, err := b.newCommand(inherited, payload, opts)
	if err != nil {
		return Reply{}, err
	}
	c = built
	if route.info.Limit != nil {
		return Reply{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: errors.New("its type has a limit, which only a dispatcher enforces: enqueue the command instead")}
	}
	if attempt := keydetail.AttemptFrom(ctx); attempt != nil && generated {
		return b.sendInAttempt(ctx, attempt, c, route)
	}
	reply, err = b.runChain(ctx, &c, &dispatchState{route: route}, generated)
	if err == nil && !generated && !route.withoutKey {
		keydetail.NoteKey(ctx)
	}
	return reply, err
}

// Dispatch executes a command in this process and returns its result. If the command has no Payload, Data is decoded.
// The handler's error is returned unchanged.
//
// A command without a handler fails with an [*UnknownCommandError], and one that cannot be decoded with an
// [*InvalidCommandError]. Neither reaches the middleware, so [Log] does not see them. Any panic is returned as a
// [*PanicError].
func (b *Bus) Dispatch(ctx context.Context, command Command) (reply Reply, err error) {
	c := command
	defer b.recoverPanic(ctx, &c, &err)
	c.state = nil
	ctx = origin.Without(ctx)
	route, known := b.routes.Load().byName[c.Type]
	if !known {
		return Reply{}, noHandlerError(c.Type)
	}
	if err := route.decodePayload(&c); err != nil {
		return Reply{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
	}
	c.Metadata = c.Metadata.Merge(eventstore.MetadataFrom(ctx))
	if err := c.fillDefaults(route); err != nil {
		return Reply{}, err
	}
	if invalid := keydetail.InvalidOf(&c); invalid != nil {
		return Reply{}, b.requireDuplicate(c.withMetadata(ctx), c, route, invalid)
	}
	return b.runChain(ctx, &c, &dispatchState{route: route}, false)
}

// Prepare encodes a payload as a command that can be stored and later passed to [Bus.Dispatch], in any process. The
// command has Data but no Payload, and takes its deadline and metadata from ctx.
//
// Prepare returns an [*UnknownCommandError] if the payload's Go type has no handler. It returns an
// [*InvalidCommandError] if the payload cannot be encoded or the address is invalid.
func (b *Bus) Prepare(ctx context.Context, payload any, opts ...SendOption) (command Command, err error) {
	defer b.recoverPanic(ctx, &command, &err)
	c, route, generated, err := b.newCommand(ctx, payload, opts)
	if err != nil {
		return Command{}, err
	}
	if request, err := origin.From(ctx); err != nil {
		return Command{}, err
	} else if request != nil && request.Keys.HasKey() && generated {
		return Command{}, fmt.Errorf("bus: command %s would ignore the request's idempotency key, so a retry would repeat it: %s", quoteShort(c.Type), origin.NameRemedy)
	}
	if generated { // a store with tenants then keeps the ID
		c.ID = tenancy.TagID(c.Metadata.Tenant, c.ID)
		c.Key = c.ID.String()
	}
	if err := route.encodeForStorage(&c); err != nil {
		return Command{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
	}
	if !generated || keydetail.MaskOf(&c.mask) != nil {
		compared, err := route.encodings(ctx, &c)
		if err != nil {
			return Command{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
		}
		keydetail.SetCompared(&c.mask, c.Data, compared)
	}
	c.Payload = nil
	return c, nil
}

// Encode calls [Bus.Prepare] with the background context.
func (b *Bus) Encode(payload any, opts ...SendOption) (Command, error) {
	return b.Prepare(context.Background(), payload, opts...)
}

// newCommand builds a complete command. generated reports that the sender gave neither an ID nor a key.
func (b *Bus) newCommand(ctx context.Context, payload any, opts []SendOption) (_ Command, _ *route, generated bool, _ error) {
	route, err := b.routeOf(reflect.TypeOf(payload))
	if err != nil {
		return Command{}, nil, false, err
	}
	c := Command{Metadata: eventstore.MetadataFrom(ctx)}
	for _, opt := range opts {
		opt(&c)
	}
	c.Type, c.Payload, c.Data, c.ContentType, c.state = route.name, payload, nil, "", nil
	c.Metadata = c.Metadata.Merge(eventstore.Metadata{}) // copies the headers
	if deadline, ok := ctx.Deadline(); ok && (c.Deadline.IsZero() || deadline.Before(c.Deadline)) {
		c.Deadline = deadline
	}
	generated = c.ID == uuid.Nil && c.Key == ""
	if err := c.fillDefaults(route); err != nil {
		return Command{}, nil, false, err
	}
	return c, route, generated, nil
}

// fillDefaults sets the ID, key, scope and target if they are missing.
func (c *Command) fillDefaults(r *route) error {
	if c.ID == uuid.Nil && c.Key == "" {
		id, err := uuid.NewV7()
		if err != nil {
			return fmt.Errorf("bus: generate an ID for command %s: %w", quoteShort(c.Type), err)
		}
		c.ID = id
	}
	c.fillKeyAndScope()
	if c.ID == uuid.Nil {
		c.ID = keydetail.OperationID(c.Scope, c.Key)
	}
	if err := r.resolveTarget(c); err != nil {
		return &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
	}
	return nil
}

// decodePayload sets c.Payload from c.Data. If c already has a payload, it checks the payload's type and clears Data.
func (r *route) decodePayload(c *Command) error {
	if c.Payload != nil {
		if got := reflect.TypeOf(c.Payload); got != r.goType {
			return fmt.Errorf("the payload has type %s, but the handler takes %s: pass that type, or set only Data", got, r.goType)
		}
		c.Data, c.ContentType = nil, ""
		return nil
	}
	payload, ignored, err := r.decode(c.ContentType, c.Data)
	if err != nil {
		return err
	}
	if len(ignored) > 0 && !r.warned.Swap(true) {
		r.logger.Warn("bus: a stored command has an unknown field, which is ignored", "type", r.name, "field", ignored[0].String())
	}
	c.Payload = payload
	return nil
}

// encodePayload sets c.Data from c.Payload, unless c already has data.
func (r *route) encodePayload(c *Command) error {
	if c.Data != nil {
		return nil
	}
	data, err := personal.Marshal(r.codec, c.Payload)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	c.Data, c.ContentType = data, stored.ContentType(r.chain)
	return nil
}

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
	if state.late = state.ending || !state.settled && c.PastDeadline(now); state.late {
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
		reply.Repeated = reply.Repeated || state.keyed && aggregate.KeyRepeated(handlerCtx)
		if err == nil && !reply.Repeated {
			c.reportIgnored(handlerCtx)
		}
		_, own := aggregate.KeyRefusal(handlerCtx)
		state.spent = state.keyed && aggregate.KeyRepeated(handlerCtx) && (own || errors.Is(err, aggregate.ErrExpired))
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
	if errors.Is(err, ErrDuplicate) && state.keyed && aggregate.KeyRepeated(handlerCtx) {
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

// now returns the time of the bus's clock, or the real time outside a dispatch.
func (c *Command) now() time.Time {
	if c.state == nil {
		return time.Now()
	}
	return c.state.bus.clock()
}

func (c *Command) fillKeyAndScope() {
	if c.Key == "" {
		c.Key = c.ID.String()
	}
	if c.Scope == "" {
		c.Scope = aggregate.ScopeOf(c.Metadata)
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
