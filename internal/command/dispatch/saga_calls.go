package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// HandleCalls registers the functions that saga definitions declare with saga.Call and saga.CallOn as handlers on b.
// Call it once per definition, for the bus of the saga manager and for that of the dispatcher.
//
// Each function handles a command type such as "saga.checkout.v1.charge", and passes through the middleware of b.
func HandleCalls[D flow.Definition](b *bus.Bus, definitions ...D) error {
	var errs []error
	for _, d := range definitions {
		parts, err := flow.PartsOf(d)
		errs = append(errs, err)
		for _, call := range parts.Calls {
			err := inner.Of(b).HandleCall(call.Type, call.Payload, callHandler(call), call.Options.([]bus.TypeOption)...)
			if err == nil {
				err = adaptReceiver(inner.Of(b).RouteInfo(call.Type).Destination, call)
			}
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// adaptReceiver gives the function of a bus.Receiver the item and the argument of a call. to may be nil.
func adaptReceiver(to *stage.Destination, call flow.Call) error {
	if to == nil {
		return nil
	}
	if want := cmp.Or(call.Takes, call.Payload.GoType()); to.Takes != want {
		return fmt.Errorf("commands: handle %q: bus.Receiver takes a %s: pass a function of %s", call.Type, to.Takes, want)
	}
	name := to.Name
	to.Name = func(target string, payload any) (_ string, err error) {
		_, item := flow.SplitItem(target)
		if call.Argument != nil {
			if payload, item, err = call.Argument(payload, item); err != nil {
				return "", err
			}
		}
		return name(item, payload)
	}
	return nil
}

func callHandler(call flow.Call) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		keyText, item := flow.SplitItem(c.Target)
		key, err := uuid.Parse(keyText)
		if err != nil || c.Scope != sagaScope(call.Saga) {
			return bus.Reply{}, &bus.InvalidCommandError{Type: c.Type, ID: c.ID, Err: fmt.Errorf("only saga %q may send it", call.Saga)}
		}
		result, err := call.Run(ctx, c.Payload, key, c.Undoes, item)
		switch {
		case err != nil && !sentinel.Marked[*sentinel.Refusal](err): // the function may have had effects
			return bus.Reply{}, &sentinel.Failure{Err: err}
		case err != nil || result.ContentType == "":
			return bus.Reply{}, err
		}
		return bus.Reply{Result: result}, nil // a success, even if the result cannot be stored
	}
}

// prepareCall returns the command of a call. Its target holds the call's idempotency key. Providers store that key, so
// its derivation must not change.
func (s *SagaSender) prepareCall(ctx context.Context, r flow.CallRequest) (bus.Command, error) {
	epoch, err := s.FirstEpoch(ctx)
	if err != nil {
		return bus.Command{}, fmt.Errorf("commands: prepare %q: %w", r.Type, err)
	}
	key := uuid.NewSHA1(cmp.Or(r.Epoch, epoch), r.Seed[:])
	return bus.Command{ID: key, Type: r.Type, Target: flow.CallTarget(key.String(), r.Item), ContentType: r.ContentType, Data: r.Data}, nil
}

// FirstEpoch returns the epoch with which the store was created. The keys of calls and the IDs of commands derive from it.
func (s *SagaSender) FirstEpoch(ctx context.Context) (uuid.UUID, error) {
	if epoch := s.firstEpoch.Load(); epoch != nil {
		return *epoch, nil
	}
	current, earlier, err := s.rows.Epochs(ctx)
	if err != nil {
		return uuid.Nil, fmt.Errorf("%w: %w", eventstore.ErrUnavailable, err)
	}
	first := append(earlier, current)[0] // a restore adds an epoch and keeps the first
	s.firstEpoch.Store(&first)
	return first, nil
}
