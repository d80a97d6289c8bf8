package commands

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/refusals"
)

// refusalWithEffect is the refusal of a command whose handler may have had an effect.
type refusalWithEffect struct {
	error
	effect refusals.Effect
}

func (r *refusalWithEffect) Unwrap() error { return r.error }

// withEffect adds effect to err if that is a refusal.
func withEffect(reply bus.Reply, err error, effect refusals.Effect) error {
	if err == nil || effect == refusals.NoEffect {
		return err
	}
	if res, _ := classify(reply, err); res.state != bus.OperationRefused {
		return err
	}
	return &refusalWithEffect{err, effect}
}

func effectIn(err error) refusals.Effect {
	if r, ok := errors.AsType[*refusalWithEffect](err); ok {
		return r.effect
	}
	return refusals.NoEffect
}

// withEarlierAttempts corrects the effect of a command that middleware has refused after its handler had failed.
func (d *Dispatcher) withEarlierAttempts(e *entry, res result) result {
	stopped := res.state == bus.OperationRefused && res.handlerSkipped && !res.effect.NeedsUndo()
	if stopped && e.retry.failures > 0 && !d.bus.RouteInfo(e.command.Type).Pure {
		res.effect = refusals.Possible
	}
	return res
}
