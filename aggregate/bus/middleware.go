package bus

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/conduct"
)

// Trace returns middleware that wraps each command in a span. It calls begin before the command. begin returns the
// command's context and an optional function, which is called afterwards with the command's error.
//
// The trace context is in the headers of the command's metadata, under [eventstore.HeaderTraceparent] and
// [eventstore.HeaderTracestate]. begin can read the sender's values there and replace them; the map is never nil.
// Events that the command appends inherit these headers.
func Trace(begin func(ctx context.Context, c *Command) (context.Context, func(error))) Middleware {
	requireArg(begin != nil, "trace", "begin is nil: pass the function that begins a span")
	return conduct.Declare(conduct.Passive, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (reply Reply, err error) {
			// Copy the headers, so that begin cannot change the sender's map.
			headers := make(map[string]string, len(c.Metadata.Headers)+2)
			maps.Copy(headers, c.Metadata.Headers)
			c.Metadata.Headers = headers
			traced, end := begin(ctx, c)
			if traced == nil {
				traced = ctx
			}
			if end != nil {
				defer func() { end(err) }()
			}
			return next(eventstore.WithMetadata(traced, eventstore.Metadata{Headers: c.Metadata.Headers}), c)
		}
	})
}

// Authorize returns middleware that rejects a command if check returns an error. The error is wrapped in a
// [*ForbiddenError]. The command is not executed, and its idempotency key stays unused.
//
// An error that means the check itself failed is returned unwrapped: a context error, [eventstore.ErrBusy], or an error
// marked with [aggregate.Transient]. check must be safe for concurrent use. It is not called for the dispatcher.
//
// check also runs for a saga's local step, before the saga has committed that step or the ones before it. It may
// therefore see a command twice, or one that is never sent.
func Authorize(check func(ctx context.Context, c *Command) error) Middleware {
	requireArg(check != nil, "authorize", "check is nil: pass a function that authorizes a command")
	return conduct.Declare(conduct.Inert, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) {
			if c.isEnding() {
				return next(ctx, c)
			}
			err := check(ctx, c)
			switch {
			case err == nil:
				return next(ctx, c)
			case isTransient(err) || errors.Is(err, ErrForbidden):
				return Reply{}, err
			}
			return Reply{}, &ForbiddenError{Type: c.Type, ID: c.ID, Actor: c.Metadata.Actor, Tenant: c.Metadata.Tenant, Err: err}
		}
	})
}

// Validate returns middleware that calls the payload's method Validate() error, if it has one. The receiver may be a
// value or a pointer. An error is wrapped in an [*InvalidCommandError]. The command is then not executed, and its
// idempotency key stays unused.
//
// If the bus has [Idempotent], Validate first looks up the key of an invalid command. If the same command has a success or
// a refusal there, as before its quote expired, it goes on and gets that outcome. If the lookup fails, its error is returned.
func Validate() Middleware {
	return conduct.Declare(conduct.Inert, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) {
			if c.state == nil || c.state.ending {
				return next(ctx, c)
			}
			if err := c.state.route.validate(c.Payload); err != nil {
				if err := c.admitDuplicate(ctx, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}); err != nil {
					return Reply{}, err
				}
			}
			return next(ctx, c)
		}
	})
}

func requireArg(ok bool, middleware, problem string) {
	if !ok {
		panic("bus: " + middleware + ": " + problem)
	}
}

type admittedKey struct{}

// Admitted returns a context in which [Admit] skips the gate. Use it when the request was admitted before the command
// existed, for example by an HTTP server before it read the body.
func (internals) Admitted(ctx context.Context) context.Context {
	return context.WithValue(ctx, admittedKey{}, true)
}

// Admit returns middleware that sheds load. It asks gate to admit each command, by the command's class and tenant. A
// rejected command fails with an [*admission.OverloadedError]. It is not executed, and its idempotency key stays
// unused.
//
// Commands sent by a running handler or admitted by package commandhttp skip the gate. So does a command that is already past its
// deadline, because only its expiry remains to be stored. A command that reaches its deadline while it waits at the
// gate is rejected.
func Admit(gate *admission.Gate) Middleware {
	requireArg(gate != nil, "admit", "the gate is nil: pass the result of admission.New")
	return conduct.Declare(conduct.Passive, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (reply Reply, err error) {
			if ctx.Value(admittedKey{}) != nil || c.pastDeadline(c.now()) {
				return next(ctx, c)
			}
			if c.state != nil {
				ctx = instrument.ForBus(ctx, c.state.bus) // the gate reports rejections to the App of the bus
			}
			pass, err := gate.Admit(ctx, admission.Request{Class: c.Class, Tenant: c.Metadata.Tenant})
			if err != nil {
				return Reply{}, err
			}
			defer func() { pass.Done(err) }()
			return next(internals{}.Admitted(ctx), c)
		}
	})
}

// Retry returns middleware that retries a command after a conflict or a busy database; see [eventstore.IsRetryable]. It
// also retries after [eventstore.ErrUnconfirmed], but only if [Idempotent] follows it in the chain. Without an
// idempotency key, the command might take effect twice. If Idempotent stores no outcome for the command, these
// retries resend the append instead of running the handler. A cancelled wait for a synchronous standby is not retried.
// The command stays unconfirmed until a run learns its outcome, however the later runs fail.
//
// Repositories have their own, faster retries. Retry is for handlers that use no repository, and for contention that
// outlasts the repository's retries. The limits multiply: each run gets all of the repository's attempts.
//
// If a dispatcher runs the command, Retry repeats only the decision of an aggregate. Any other handler may have
// external effects, so the dispatcher alone retries it, and counts each call.
func Retry(policy aggregate.Retry) Middleware {
	policy = aggregates.RetryWithDefaults(policy)
	return conduct.Declare(conduct.Passive, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) {
			if c.state != nil {
				c.state.private.Retries = max(policy.Retries, 0)
			}
			var unconfirmed error // of an earlier run
			for attempt := 1; ; attempt++ {
				reply, err := next(ctx, c)
				final := err == nil || reply.Refused || !shouldRetry(c, err) || joined.NeedsNewTx(ctx, err) || attempt > policy.Retries
				if errors.Is(err, eventstore.ErrUnconfirmed) {
					unconfirmed = err
				} else if unconfirmed != nil && !showsOutcome(c, reply, err) {
					reply = Reply{Attempts: reply.Attempts}
					err = stillUnconfirmed(unconfirmed, err)
				}
				if final {
					return reply, err
				}
				if waitErr := policy.Wait(ctx, attempt); waitErr != nil {
					return reply, fmt.Errorf("bus: command %s: %w after %d runs; last error: %w", commandLabel(c.Type, c.ID), waitErr, attempt, err)
				}
			}
		}
	})
}

// showsOutcome reports whether the result of a run says what is stored under the command's key.
func showsOutcome(c *Command, reply Reply, err error) bool {
	if reused, ok := errors.AsType[*eventstore.ReusedKeyError](err); ok {
		return reused.Key == c.Key
	}
	expired := reply.Settled && errors.Is(err, ErrExpired)
	return err == nil || reply.Stored || expired || c.state != nil && c.state.spent
}

// stillUnconfirmed returns the error of a command that may be stored, although its last run has failed with last. It
// matches last only for an outage or the end of the context. Other errors would tell the caller that nothing is stored.
func stillUnconfirmed(unconfirmed, last error) error {
	if errors.Is(last, eventstore.ErrUnavailable) || errors.Is(last, context.Canceled) || errors.Is(last, context.DeadlineExceeded) {
		return fmt.Errorf("%w (run again: %w)", unconfirmed, last)
	}
	return fmt.Errorf("%w (run again: %v)", unconfirmed, last)
}

func shouldRetry(c *Command, err error) bool {
	if c.state != nil && c.state.queued && !c.state.route.info.Pure {
		return false
	}
	if errors.As(err, new(*sentinel.Permanent)) || errors.As(err, new(*sentinel.RetryAfter)) || errors.Is(err, outage.ErrWaitCancelled) {
		return false
	}
	if errors.Is(err, eventstore.ErrUnconfirmed) {
		return c.state != nil && c.state.keyed && c.state.private.Key == ""
	}
	return eventstore.IsRetryable(err)
}
