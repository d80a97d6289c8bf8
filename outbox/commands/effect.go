package commands

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// effectError is the error of a command whose handler may have had an effect.
type effectError struct {
	error
	effect refusals.Effect
}

func (r *effectError) Unwrap() error { return r.error }

// withEffect adds effect to err if that is a refusal, or a failure after a write.
func withEffect(reply bus.Reply, err error, effect refusals.Effect) error {
	if err == nil || effect == refusals.NoEffect {
		return err
	}
	if res, final := classify(reply, err); res.state != bus.OperationRefused && (final || effect != refusals.Evident) {
		return err
	}
	return &effectError{err, effect}
}

func effectIn(err error) refusals.Effect {
	if r, ok := errors.AsType[*effectError](err); ok {
		return r.effect
	}
	return refusals.NoEffect
}

// noteAttempt records the effect of an attempt that has not ended the command.
func (e *entry) noteAttempt(effect refusals.Effect) {
	if effect.NeedsUndo() && e.earlierEffect != refusals.Evident {
		e.earlierEffect = effect
	}
}

// withEarlierAttempts adds the effects of a command's earlier attempts to its refusal. A handler may skip the work
// that those have done.
func (d *Dispatcher) withEarlierAttempts(e *entry, res result) result {
	switch {
	//lint:ignore SA1019 RouteInfo is deprecated only for applications.
	case res.state != bus.OperationRefused, res.effect == refusals.Evident, d.bus.RouteInfo(e.command.Type).Pure:
	case res.effect == refusals.NoEffect && !res.handlerSkipped: // the handler's word covers all its attempts
	case e.earlierEffect.NeedsUndo():
		res.effect = e.earlierEffect
	case res.handlerSkipped && e.retry.failures > 0: // middleware has refused the retry
		res.effect = refusals.Possible
	}
	return res
}
