package bus

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/joined"
)

// A check that depends on the time or on state can pass for a command, and fail for its duplicate. The functions in this
// file look the key up after such a failure, so that a command which passes its checks pays nothing for it.

// errNoOutcome means that a command's key has no outcome of the same request.
var errNoOutcome = errors.New("bus: the command has no outcome")

// HasOutcome reports whether the success or refusal of a prepared command is stored under its key. It calls no handler.
// It exists for packages daybook and commandhttp.
//
// Deprecated: It only connects Daybook's packages. Send the command again to get its outcome.
func (b *Bus) HasOutcome(ctx context.Context, c Command) (_ bool, err error) {
	defer b.recoverPanic(ctx, &c, &err)
	r, known := b.routes.Load().byName[c.Type]
	if !known || r.decodePayload(&c) != nil {
		return false, nil
	}
	c.fillKeyAndScope()
	return b.hasOutcome(c.withMetadata(ctx), c, r)
}

// hasOutcome passes a copy of a command through [Idempotent] alone, which knows its store and its request.
func (b *Bus) hasOutcome(ctx context.Context, c Command, r *route) (bool, error) {
	if b.lookUp == nil || r.withoutKey {
		return false, nil
	}
	c.state = &dispatchState{bus: b, route: r, base: ctx}
	_, err := b.lookUp(ctx, &c)
	if errors.Is(err, errNoOutcome) || errors.Is(err, ErrInvalidCommand) {
		return false, nil
	}
	return err == nil, err
}

// requireOutcome is the handler of [Bus.lookUp].
func requireOutcome(ctx context.Context, c *Command) (Reply, error) {
	_, err := c.firstOutcome(handlerContext(ctx, c))
	return Reply{}, err
}

// firstOutcome returns the outcome of the command itself, or errNoOutcome. ctx is the handler's context.
func (c *Command) firstOutcome(ctx context.Context) (eventstore.Outcome, error) {
	s := c.state
	if !s.keyed {
		return eventstore.Outcome{}, errNoOutcome
	}
	//lint:ignore SA1019 FirstOutcome is deprecated only for applications.
	outcome, found, err := aggregate.FirstOutcome(ctx, s.outcomes)
	elsewhere := s.route.stream != nil && len(outcome.Streams) > 0 && outcome.Streams[0].Stream.String() != c.Target
	if err == nil && (!found || elsewhere) {
		err = errNoOutcome
	}
	s.duplicate = err == nil
	return outcome, err
}

// admitDuplicate takes the error of a command that has failed validation. It returns nil if the command has an outcome,
// which its handler is to return.
func (c *Command) admitDuplicate(ctx context.Context, invalid error) error {
	s := c.state
	if s.stage != nil || c.Key == s.generatedKey {
		return invalid
	}
	switch found, err := s.bus.hasOutcome(ctx, *c, s.route); {
	case err != nil: // invalid would say that the command has had no effect
		return err
	case !found:
		return invalid
	}
	s.invalid = invalid
	return nil
}

// confirmDuplicate keeps an invalid command from its handler unless it still has an outcome. Middleware may have changed
// the command or its scope since [Command.admitDuplicate].
func (c *Command) confirmDuplicate(ctx context.Context) error {
	if c.state.invalid == nil {
		return nil
	}
	_, err := c.firstOutcome(ctx)
	if errors.Is(err, errNoOutcome) {
		return c.state.invalid
	}
	return err
}

// preferFirstSuccess takes the result of a handler that has rejected its command before it used the key. If that command
// has succeeded earlier, it returns this success instead.
func (c *Command) preferFirstSuccess(ctx context.Context, rejected Reply, rejection error) (Reply, error) {
	s := c.state
	first, err := c.firstOutcome(ctx)
	switch {
	case errors.Is(err, errNoOutcome), err != nil && joined.Active(ctx): // the handler may have broken the transaction
		return rejected, rejection
	case err != nil:
		return Reply{}, err
	case first.Kind != eventstore.OutcomeDone:
		return rejected, rejection
	}
	s.bus.logger.WarnContext(ctx, "bus: a handler has refused the duplicate of a success, which is returned without its Result",
		"type", s.route.name, "remedy", "check the rule inside aggregate.Transact or the decision")
	reply := Reply{Repeated: true, Token: first.Token}
	if len(first.Streams) == 1 {
		reply.Stream, reply.Version = first.Streams[0].Stream, first.Streams[0].Version
	}
	return s.completeToken(ctx, reply), nil
}

// refusedBeforeKey reports whether the handler has returned a refusal without using a key that may have an outcome.
func (c *Command) refusedBeforeKey(ctx context.Context, reply Reply, err error) bool {
	s := c.state
	return s.keyed && c.Key != s.generatedKey && !s.route.info.Pure && !aggregate.KeyUsed(ctx) &&
		!s.route.isFailure(err) && StateOf(reply, err) == OperationRefused
}
