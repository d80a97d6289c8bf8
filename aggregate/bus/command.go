package bus

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/forms"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
)

var aggregates = inner.Of(new(aggregate.Work))

// Command is the envelope of a payload: its type, sender, idempotency key and deadline. It is a plain value that can be
// stored or sent to another process. [Bus.Prepare] creates a Command, and [Bus.Dispatch] executes it. Middleware
// receives a pointer to a copy that is private to the dispatch.
type Command struct {
	// ID identifies the command. If it is zero, the bus derives it from the tenant, the scope and the key, so that every
	// retry has the same one. A command without a key gets a new ID.
	ID uuid.UUID
	// Type is the wire name, such as "account.withdraw".
	Type string
	// Payload is the command's Go value. If it is set, Data is ignored. If it is nil, it is decoded from Data.
	Payload any
	// Data is the encoded payload, and ContentType names the codec: the type's own, [eventstore.Msgpack] or
	// [eventstore.JSON]. An empty ContentType means the type's own codec. With [Upcasters], ContentType also holds the
	// payload's version, so store both fields.
	Data        []byte
	ContentType string

	// Key is the idempotency key, at most 255 bytes. Default: ID as a string.
	Key string
	// Scope is the namespace of Key, at most 200 bytes. Equal keys in different scopes are unrelated. Default: the
	// tenant and actor of Metadata, as in [aggregate.InScope].
	Scope string
	// Expected is the required version of the stream that the handler loads with Repository.Handle. Nil allows any
	// version.
	Expected *eventstore.ExpectedVersion
	// Deadline is the time at which the command expires if it has not started. Zero means no deadline. The handler's
	// context ends then too, but an append in progress may still commit. The command then fails with the context's
	// error, and only sending it again reveals its outcome.
	Deadline time.Time
	// Class is the command's priority under overload; see [Admit].
	Class admission.Class
	// To is the address that the sender gave with the option [To]. The bus derives Target from it. Handlers read
	// Target.
	To string
	// Target is the ordering key of a queued command, usually a stream ID. Commands with the same target are
	// executed in the order in which they were sent. A command without a target is unordered.
	Target string
	// Undoes is the ID of the command that this command compensates, or zero. See the option [Undoes].
	Undoes uuid.UUID
	// ReplyTo is the topic to which the result of a queued command is published. If it is empty, none is
	// published.
	ReplyTo string
	// Metadata identifies the sender and the business transaction. Its headers carry the trace context; see [Trace].
	Metadata eventstore.Metadata

	state    *dispatchState // nil outside a dispatch
	hasNewID bool           // Target was derived from the key
	mask
	//lint:ignore U1000 package keydetail calls its promoted methods
	repeat
}

// mask lets Command embed a keydetail.Mask without exporting the field.
type mask = keydetail.Mask

// repeat does the same for a keydetail.Repeat.
type repeat = keydetail.Repeat

// pastDeadline reports whether the command has a deadline that is not after now.
func (c *Command) pastDeadline(now time.Time) bool {
	return !c.Deadline.IsZero() && !now.Before(c.Deadline)
}

// Reply is the result of a command.
//
// For work done under the command's idempotency key, the bus sets Repeated, Refused and Code. A handler that is
// declared [WithoutKey], or that uses another key, must set them itself.
type Reply struct {
	// Result is an optional value from the handler.
	Result any
	// Stream is the stream that the command addressed, and Version is its version after the command. Both are zero
	// unless the handler sets them.
	Stream  eventstore.StreamID
	Version eventstore.Version
	// Token is a consistency token. A read that waits for it sees all that a successful command wrote or decided on. The
	// bus adds every append, load and nested command that had the handler's context, so a handler need not set it. It is
	// zero if none of them met an event.
	//
	// A token belongs to one store: that of the token which the handler returns, or else that of the bus.
	Token eventstore.Token
	// Written reports that a successful command stored events, now or in the call that it repeats. The bus sets it. An
	// [Operation] does not keep it.
	Written bool
	// Repeated reports that the command was executed or refused earlier, and that this reply repeats that outcome.
	Repeated bool
	// Refused reports that the accompanying error is a business rule's refusal, not a failure. The bus sets it if the
	// refusal is stored under the command's key, and [HandleAggregate] sets it for every refusal. Other handlers may
	// set it.
	Refused bool
	// Code is the code that [aggregate.Refuses] declares for the refusal, or "" if there is none. The bus sets it if
	// Refused is set, on the first call and on repeats. For a refusal that is not stored under the command's key, the
	// handler may set another.
	Code string
	// Stored reports that the refusal is stored under the command's key, so every repeat gets the same refusal and
	// Code. The bus overwrites any value that a handler sets.
	Stored bool
	// Settled reports that the command arrived after its deadline and has a final outcome under its key: either an
	// earlier result or its expiry. Only [Idempotent] sets it.
	Settled bool
	// Attempts is the number of times the decision ran, or 0 if the handler does not report it.
	Attempts int
}

// Handler executes a command. It is the untyped form that middleware wraps; applications register typed handlers with
// [Handle].
type Handler func(ctx context.Context, c *Command) (Reply, error)

// Middleware wraps a handler. It must return the reply of next even if there is an error. It may call next any number
// of times, or not at all. The handler that it returns must be safe for concurrent use.
type Middleware func(next Handler) Handler

// SendOption sets a field of a command before it is sent.
type SendOption func(*Command)

// WithID sets the command's ID. By default it is derived from the key, or new for each call without one.
func WithID(id uuid.UUID) SendOption { return func(c *Command) { c.ID = id } }

// WithKey sets the command's idempotency key; see [Idempotent]. The default key is the command's ID, which is new for
// each call. A sender that may retry must therefore pass WithKey or [WithID].
func WithKey(key string) SendOption { return func(c *Command) { c.Key = key } }

// InScope sets the namespace of the idempotency key. The default is the tenant and actor of the metadata.
func InScope(scope string) SendOption { return func(c *Command) { c.Scope = scope } }

// IfVersion makes the command fail with an [*aggregate.VersionError] unless the stream has the expected version.
func IfVersion(expected eventstore.ExpectedVersion) SendOption {
	return func(c *Command) { c.Expected = &expected }
}

// WithDeadline sets the time at which the command expires if it has not started; see [Command.Deadline]. [Bus.Prepare]
// uses the deadline of its context if that is earlier.
func WithDeadline(t time.Time) SendOption { return func(c *Command) { c.Deadline = t } }

// WithClass sets the command's priority under overload; see [Admit].
func WithClass(class admission.Class) SendOption { return func(c *Command) { c.Class = class } }

// ReplyTo sets the topic to which the result of a queued command is published.
func ReplyTo(topic string) SendOption { return func(c *Command) { c.ReplyTo = topic } }

// WithMetadata sets the command's metadata. Fields that are empty in m keep their values from the context.
func WithMetadata(m eventstore.Metadata) SendOption {
	return func(c *Command) { c.Metadata = m.Merge(c.Metadata) }
}

type commandKey struct{}

// CommandFrom returns the command whose handler received ctx, including its ID, key and deadline. It returns false
// outside a handler.
func CommandFrom(ctx context.Context) (Command, bool) {
	c, ok := ctx.Value(commandKey{}).(*Command)
	if !ok {
		return Command{}, false
	}
	found := *c
	found.state = nil
	return found, true
}

// withMetadata returns a context with the command's metadata, in which the command is the cause of further events.
func (c *Command) withMetadata(ctx context.Context) context.Context {
	m := c.Metadata
	m.CausationID = c.ID.String()
	if m.CorrelationID == "" {
		m.CorrelationID = m.CausationID
	}
	return eventstore.WithMetadata(ctx, m)
}

// handlerContext returns the context for c's handler. A nested command inherits neither the idempotency key nor the
// expected version of the outer command.
func handlerContext(ctx context.Context, c *Command) context.Context {
	_, nested := ctx.Value(commandKey{}).(*Command)
	switch {
	case c.Expected != nil:
		ctx = aggregates.ContextWithVersion(ctx, *c.Expected)
	case nested:
		ctx = aggregates.ContextWithVersion(ctx, eventstore.AnyVersion)
	}
	if !c.state.keyed && (nested || c.state.route.withoutKey) {
		ctx = aggregates.ContextWithIdempotencyKey(ctx, "")
	}
	s := c.state
	h := keydetail.Handler{
		Detail: c.keyDetail, Target: c.Target, Private: s.private, Attempt: c.newAttempt(), Declared: &s.declared,
		Pure: s.route.info.Pure, Empty: s.empty,
	}
	if s.keyed && c.Key != s.generatedKey {
		h.Tx = joined.From(s.base)
	}
	ctx = keydetail.With(ctx, h)
	ctx = covered.With(copies.Without(ctx), &c.state.covered)
	return context.WithValue(c.withMetadata(ctx), commandKey{}, c)
}

// keyDetail returns the extra bytes that are compared when the sender's key is reused: the payload and the target,
// unless the key's request already covers them. It returns nil for a key that the handler derived itself, because
// different commands may share such a key on purpose.
func (c *Command) keyDetail(key keydetail.Key) (detail []byte, payload forms.Encodings) {
	if !key.Inherited && key.Name != c.Key {
		return nil, payload
	}
	route := c.state.route
	if !key.HasRequest {
		var err error
		if payload, err = c.compared(); err != nil { // a local command need not be encodable
			return nil, forms.Encodings{}
		}
		detail = keydetail.Request(c.Type, payload.Data)
	}
	// The target is already covered if it comes from the payload or is the aggregate's stream. A command whose key is
	// its ID omits the target, as the requests that earlier releases stored do.
	if c.Target != "" && route.payloadAddress == nil && route.stream == nil && key.Name != c.ID.String() {
		detail = append(detail, keydetail.Target(c.Target)...)
	}
	return detail, payload
}

// deriveID gives c the ID that it would have in the queue, unless its sender or middleware has set one. ctx has the
// command's metadata.
func (c *Command) deriveID(ctx context.Context) {
	s := c.state
	if s.keyID == uuid.Nil || c.ID != s.keyID {
		return
	}
	tenant := c.Metadata.Tenant
	if store := s.bus.outcomes; store != nil && tenant != "" {
		if served, err := ability.Of(store).Tenant(ctx); err == nil && served == "" { // the store has no tenants
			tenant = ""
		}
	}
	c.ID = tenancy.CommandID(tenant, keydetail.OperationID(c.Scope, c.Key))
	s.keyID = c.ID
}

// withCancelOf returns a context that has the values of ctx and ends when base ends.
func withCancelOf(ctx, base context.Context) (context.Context, context.CancelFunc) {
	merged, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(base, func() { cancel(context.Cause(base)) })
	return merged, func() { stop(); cancel(nil) }
}

func notStartedError(c *Command, cause error) error {
	return fmt.Errorf("bus: command %s did not start: %w", commandLabel(c.Type, c.ID), cause)
}
