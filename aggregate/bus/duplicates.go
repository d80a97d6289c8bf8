package bus

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/command/validation"
)

// A check that depends on the time or on state can pass for a command, and fail for its duplicate. The functions in this
// file look the key up after such a failure, so that a command which passes its checks pays nothing for it.

// errNoOutcome means that a command's key has no outcome of the same request.
var errNoOutcome = errors.New("bus: the command has no outcome")

// requireDuplicate returns nil if a command that has failed validation with invalid has an outcome. It passes a copy of the
// command through [Idempotent] alone, which knows its store and its request.
func (b *Bus) requireDuplicate(ctx context.Context, c Command, r *route, invalid error) error {
	if b.lookUp == nil || r.withoutKey {
		return invalid
	}
	c.state = &dispatchState{bus: b, route: r, base: ctx}
	switch _, err := b.lookUp(ctx, &c); {
	case err == nil:
		return nil
	case errors.Is(err, errNoOutcome), errors.Is(err, ErrInvalidCommand):
		return invalid
	default:
		return validation.AfterLookup(invalid, err)
	}
}

// onlyRepeating adds the mark of [keydetail.Repeat] to the options of a key, unless invalid is nil.
func onlyRepeating(options []aggregate.KeyOption, invalid error) []aggregate.KeyOption {
	if invalid == nil {
		return options
	}
	return append(slices.Clip(options), func(o *aggregate.IdempotencyOption) { keydetail.SetInvalid(o, invalid) })
}

// requireOutcome is the handler of [Bus.lookUp].
func requireOutcome(ctx context.Context, c *Command) (Reply, error) {
	_, err := c.firstOutcome(handlerContext(ctx, c))
	c.state.duplicate = err == nil
	return Reply{}, err
}

// firstOutcome returns the outcome of the command itself, or errNoOutcome. ctx is the handler's context.
func (c *Command) firstOutcome(ctx context.Context, opts ...aggregate.KeyOption) (eventstore.Outcome, error) {
	s := c.state
	if !s.keyed {
		return eventstore.Outcome{}, errNoOutcome
	}
	outcome, err := aggregates.Expire(ctx, s.outcomes, c.Key, onlyRepeating(slices.Concat(s.keyOptions, opts), errNoOutcome)...) // stores nothing
	if err == nil && s.route.stream != nil && len(outcome.Streams) > 0 && outcome.Streams[0].Stream.String() != c.Target {
		err = errNoOutcome
	}
	return outcome, err
}

// admitDuplicate takes the error of a command that has failed validation. It returns nil if the command has an outcome,
// which its handler is to return. A dispatcher reports the outcome of a queued command itself, without the handler.
func (c *Command) admitDuplicate(ctx context.Context, invalid error) error {
	s := c.state
	if s.stage != nil || s.queued || c.Key == s.generatedKey {
		return invalid
	}
	if err := s.bus.requireDuplicate(ctx, *c, s.route, invalid); err != nil {
		return err
	}
	s.invalid = invalid
	return nil
}

// confirmDuplicate keeps an invalid command from its handler unless it still has an outcome. Middleware may have changed
// the command or its scope since [Command.admitDuplicate].
//
// If the handler itself has refused the first call, that refusal takes its place. It might now get further than it did
// then, and have an effect.
func (c *Command) confirmDuplicate(ctx context.Context) (refusal, err error) {
	s := c.state
	if s.invalid == nil {
		return nil, nil
	}
	first, err := c.firstOutcome(ctx)
	if errors.Is(err, errNoOutcome) {
		return nil, s.invalid
	}
	if err != nil || first.Kind != eventstore.OutcomeRefused || len(first.Streams) > 0 {
		return nil, err
	}
	for _, declared := range s.bus.refusals.All() {
		if declared.Code == first.Code {
			keydetail.NoteCall(ctx, refusals.Possible, nil) // as for the first call
			stored := &aggregate.RefusedError{Code: first.Code, Text: first.Text, At: first.At}
			return fmt.Errorf("%w%.0w", stored, declared.Err), nil // the stored text is that of the declared error
		}
	}
	return nil, nil
}

// preferFirstSuccess takes the result of a handler that has rejected its command before it used the key. If that command
// has succeeded earlier, it returns this success instead.
func (c *Command) preferFirstSuccess(ctx context.Context, rejected Reply, rejection error) (Reply, error) {
	s := c.state
	first, err := c.firstOutcome(ctx)
	switch {
	case errors.Is(err, errNoOutcome), errors.Is(err, eventstore.ErrInvalid) && joined.Active(ctx): // the handler may have broken the transaction
		return rejected, rejection
	case err != nil:
		return Reply{}, err
	case first.Kind != eventstore.OutcomeDone:
		return rejected, rejection
	}
	s.bus.logger.WarnContext(ctx, "bus: a handler has refused the duplicate of a success, which is returned without its Result",
		"type", s.route.name, "remedy", "check the rule inside aggregate.Transact or the decision")
	s.duplicate = true
	reply := Reply{Repeated: true, Token: first.Token}
	if len(first.Streams) == 1 {
		reply.Stream, reply.Version = first.Streams[0].Stream, first.Streams[0].Version
	}
	return s.completeToken(ctx, reply), nil
}

// refusedBeforeKey reports whether the handler has returned a refusal without using a key that may have an outcome.
func (c *Command) refusedBeforeKey(ctx context.Context, reply Reply, err error) bool {
	s := c.state
	return s.keyed && c.Key != s.generatedKey && !s.route.info.Pure && !aggregates.KeyUsed(ctx) &&
		!s.route.isFailure(err) && StateOf(reply, err) == OperationRefused
}
