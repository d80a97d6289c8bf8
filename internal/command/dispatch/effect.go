package dispatch

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/outbox/commands"
)

// effectError is the error of a command whose handler may have had an effect.
type effectError struct {
	error
	effect refusals.Effect
}

func (r *effectError) Unwrap() error { return r.error }

// withEffect adds effect to err if that is a refusal, an invalid command, or a failure after a write.
func withEffect(reply bus.Reply, err error, effect refusals.Effect) error {
	if err == nil || effect == refusals.NoEffect {
		return err
	}
	if res, final := classify(reply, err); res.state != bus.OperationRefused && res.code != commands.CodeInvalid && (final || effect != refusals.Evident) {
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

// withEarlierAttempts adds the effects of a command's earlier attempts to its refusal, or to its failed validation. A
// handler may skip the work that those have done.
func (d *Dispatcher) withEarlierAttempts(e *entry, res result) result {
	invalid := res.state == bus.OperationFailed && res.code == commands.CodeInvalid
	earlierFailures := e.retry.failures
	if invalid {
		earlierFailures--
	}
	switch {
	case res.state != bus.OperationRefused && !invalid, res.effect == refusals.Evident, inner.Of(d.bus).RouteInfo(e.command.Type).Pure:
	case res.effect == refusals.NoEffect && !res.handlerSkipped: // the handler's word covers all its attempts
	case e.earlierEffect.NeedsUndo():
		res.effect = e.earlierEffect
	case res.handlerSkipped && earlierFailures > 0: // middleware has refused the retry
		res.effect = refusals.Possible
	}
	return res
}

// withEffectBeforeClosing adds to the refusal of a closed command whether its handler may have run. A command that has
// begun leaves no trace until it has a result, so only the dispatcher that has had it all the time can rule that out.
func (d *Dispatcher) withEffectBeforeClosing(e *entry, res result) result {
	if res.code != commands.CodeSagaOver {
		return res
	}
	attempted := (e.earlierEffect.NeedsUndo() || e.retry.failures > 0) && !inner.Of(d.bus).RouteInfo(e.command.Type).Pure
	switch scheduler := d.scheduler.Load(); {
	case attempted, scheduler.sentBeforeCrash(e), e.turn.claimed && crash.Watched(d.conns):
		res.effect = refusals.Interrupted
	case e.turn.claimed, !scheduler.sentSinceTakeover(e):
		res.effect = refusals.Unknown
	}
	return res
}

// sentBeforeCrash reports whether the previous leader may have seen e, and did not release its lease.
func (s *scheduler) sentBeforeCrash(e *entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leading != nil && s.leading.term.Crashed && e.position() <= s.leading.horizon
}
