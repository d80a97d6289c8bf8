package bus

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/conduct"
)

// storeTimeout limits the write that stores an expiry. The command's own deadline has passed by then.
const storeTimeout = 5 * time.Second

// IdempotentOption configures [Idempotent].
type IdempotentOption func(*idempotent)

// TellIfRunning makes a command fail at once with an [*eventstore.InProgressError] if another command with the same key
// is running. By default, the command waits for the other one's outcome.
func TellIfRunning() IdempotentOption { return func(i *idempotent) { i.failIfRunning = true } }

type idempotent struct {
	store         ability.Store
	failIfRunning bool
}

// Idempotent returns middleware that makes each command take effect once per key and scope. The first outcome is stored
// in the same transaction as the events. A repeat gets that outcome, even if it was a refusal, with Reply.Repeated set.
//
// The store must be the one that the handlers' repositories use. Each handler must append through a single call of
// Repository.Handle or [aggregate.Transact], with the context that it received. A handler that succeeds without such a
// call causes a [*KeyUnusedError], unless its type is declared [WithoutKey].
//
// If a handler returns [Refuse] for the repeat of a success before it reaches that call, the repeat gets the success
// without a Result.
//
// The success of an aggregate's command is not stored if [Bus.Send] generated its ID and key, because the sender cannot
// repeat it. This does not apply to handlers registered with [Handle], or to a bus with middleware from outside Daybook.
// Such code may pass the key on.
//
// Reusing a key for a different request causes an [*eventstore.ReusedKeyError]. Requests are compared by type, payload
// and address. With the built-in codecs, neither the zero fields of the payload nor the order of its fields count, so a
// release can add a field between two attempts. A command that expired under the key is reported as expired, whatever
// its address.
//
// In a caller's transaction, the repeat of a success returns its first reply and a [*DuplicateError].
//
// A command past its deadline is stored as expired. It then never runs, even in a process whose clock is behind. If a
// late and a timely copy race, either both get the timely copy's result or both expire. A command that already has an
// outcome keeps it, and its handler is called to return that outcome. If the deadline interrupts outer middleware, such
// as [Authorize] or [Admit], the command fails with that middleware's error and nothing is stored.
func Idempotent(store eventstore.OnceAppender, opts ...IdempotentOption) Middleware {
	requireArg(store != nil, "idempotent", "the store is nil: pass the one that the handlers' repositories use")
	own, err := ability.Own(store)
	if err != nil {
		panic("bus: idempotent: " + err.Error())
	}
	i := idempotent{store: own}
	for _, opt := range opts {
		opt(&i)
	}
	return conduct.Declare(conduct.Keying, func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) { return i.handle(ctx, c, next) }
	})
}

// storeOf returns the store of the middleware that [Idempotent] has returned.
func storeOf(keying Middleware) ability.Store {
	state := &dispatchState{route: &route{withoutKey: true}, base: context.Background()}
	_, _ = keying(func(context.Context, *Command) (Reply, error) { return Reply{}, nil })(state.base, &Command{state: state})
	return state.outcomes
}

func (i *idempotent) handle(ctx context.Context, c *Command, next Handler) (Reply, error) {
	state := c.state
	if state == nil {
		return next(ctx, c)
	}
	if err := i.checkTenant(ctx, c); err != nil {
		return Reply{}, err
	}
	state.outcomes = i.store
	c.deriveID(ctx) // middleware may have replaced the key or the scope
	if state.route.withoutKey {
		return next(ctx, c)
	}
	state.route.assignNewID(c)
	if err := state.route.encodePayload(c); err != nil {
		return Reply{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
	}
	compared, err := c.compared()
	if err != nil {
		return Reply{}, &InvalidCommandError{Type: c.Type, ID: c.ID, Err: err}
	}
	options := []aggregate.KeyOption{aggregate.InScope(c.Scope), aggregates.ForCommand(c.Type, compared)}
	if i.failIfRunning {
		options = append(options, aggregate.TellIfRunning())
	}
	state.keyed = true
	if c.Key != state.private.Key { // middleware has replaced the generated key
		state.private.Key = ""
	}
	state.keyOptions = options
	ctx = aggregates.ContextWithIdempotencyKey(ctx, c.Key, onlyRepeating(options, state.invalid)...)
	state.late = false
	reply, err := next(ctx, c)
	if !state.late {
		return requireKeyUsed(ctx, c, reply, err)
	}
	if err := i.expire(ctx, c, options); err != nil {
		return Reply{Settled: errors.Is(err, ErrExpired)}, err
	}
	if state.ending {
		return Reply{Settled: true}, nil
	}
	// The key has an earlier outcome. Run the handler without the deadline, so that it returns that outcome.
	state.settled = true
	repeatCtx, cancel := withCancelOf(ctx, state.base)
	defer cancel()
	reply, err = next(repeatCtx, c)
	reply, err = requireKeyUsed(ctx, c, reply, err)
	reply.Settled = true
	return reply, err
}

// checkTenant refuses a command that names another tenant than its sender's context, if the store has tenants.
func (i *idempotent) checkTenant(ctx context.Context, c *Command) error {
	sender := cmp.Or(tenancy.From(c.state.base), tenancy.From(ctx))
	if sender == "" || sender == c.Metadata.Tenant {
		return nil
	}
	if tenant, err := ability.Of(i.store).Tenant(ctx); tenant == "" || err != nil {
		return err
	}
	return &InvalidCommandError{Type: c.Type, ID: c.ID, Err: tenancy.Mismatch(c.Metadata.Tenant, sender)}
}

func requireKeyUsed(ctx context.Context, c *Command, reply Reply, err error) (Reply, error) {
	if err == nil && !aggregates.KeyUsed(ctx) && !c.state.duplicate {
		return reply, &KeyUnusedError{Type: c.Type, ID: c.ID}
	}
	return reply, err
}

// expire stores the command as expired and returns an ExpiredError. It returns nil if the key has another outcome.
func (i *idempotent) expire(ctx context.Context, c *Command, options []aggregate.KeyOption) error {
	if errors.Is(c.state.base.Err(), context.Canceled) { // the caller gave up, which is not an expiry
		return notStartedError(c, c.state.base.Err())
	}
	storeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	outcome, err := aggregates.Expire(storeCtx, i.store, c.Key, options...)
	if err != nil {
		return err
	}
	if outcome.Kind == eventstore.OutcomeExpired {
		return &ExpiredError{Type: c.Type, ID: c.ID, Deadline: c.Deadline, At: outcome.At}
	}
	return nil
}

// comparedData returns the encoding of c's payload that is compared when a key is reused.
func (r *route) comparedData(c *Command) ([]byte, error) {
	encoded := Command{Payload: c.Payload, Data: c.Data}
	if mask := keydetail.MaskOf(c); mask != nil {
		encoded = Command{Payload: mask(c.Payload)}
	}
	err := r.encodePayload(&encoded)
	return encoded.Data, err
}
