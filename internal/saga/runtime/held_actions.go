package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// resolveHeld applies an action to the row of a held event. A retry runs the event, and a cancel or a skip drops it.
func (a *action) resolveHeld(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	inputs, err := a.Store.Inputs(ctx, tx, a.inst.ID, 1)
	if err != nil {
		return nil, err
	} else if len(inputs) == 0 {
		return errors.New("its event was run or dropped already"), nil
	}
	row, text := a.inst.Row, "the held event is dropped"
	switch a.item.Action.Name {
	case flow.ActionCancel, flow.ActionSkip:
	case flow.ActionRetry:
		if refusal, err := a.runHeld(ctx, tx, b, inputs[0]); refusal != nil || err != nil {
			return refusal, err
		}
		text = fmt.Sprintf("the held event has reached instance %q, run %d", a.inst.Key, a.inst.Run)
	default:
		return errors.New("it is a held event, and has no steps: retry runs it, and cancel drops it"), nil
	}
	a.Store.EndHeld(b, row, inputs[0], a.entry(text))
	return nil, nil
}

// runHeld routes a held event by the current definitions, and applies the part that was held. It sets a.inst to the
// instance that the event reaches.
func (a *action) runHeld(ctx context.Context, tx pgx.Tx, b *pgx.Batch, held store.Input) (refusal, err error) {
	in, _, err := held.Decode()
	if err != nil {
		return err, nil
	}
	var parts []routedEvent
	refusal = a.keepAlive(ctx, tx, func() (err error) {
		parts, err = a.safeRoute(in.Event)
		return err
	})
	if refusal != nil {
		return refusal, ctx.Err()
	}
	for _, part := range parts {
		if rt := part.routeFor(a.newest); held.Kind == store.InputStart && rt != nil && rt.starts && heldStartKey(rt.EventPart) == a.inst.Key {
			return a.startHeld(ctx, tx, b, rt)
		}
	}
	if held.Kind == store.InputCancel {
		return a.cancelForHeld(ctx, tx, b, parts)
	}
	return errors.New("the definition starts no instance for its event: deploy a fix, or cancel to drop it"), nil
}

// startHeld starts the run of a held start event. The run receives the events of its key that no other run has taken.
func (a *action) startHeld(ctx context.Context, tx pgx.Tx, b *pgx.Batch, rt *route) (refusal, err error) {
	e, key := rt.StoredEvent(), rt.startKey
	p := &eventPlan{txn: a.txn, bufferEarly: true, early: newEarlyEvents()}
	first := &pgx.Batch{}
	a.Store.LockStarts(first)
	a.Store.LastEarly(a.load(first, []string{key}, nil), []string{key}, p.early.last)
	if err := tx.SendBatch(ctx, first).Close(); err != nil {
		return nil, fmt.Errorf("saga: lock the key of a held event of %q: %w", a.name, err)
	}
	installed, newestErr := a.Store.ReadNewest(ctx, tx, a.cfg.Lease)
	started, err := a.Store.HasStarted(ctx, tx, key, e.ID)
	last := a.latest[key]
	switch {
	case newestErr != nil || err != nil:
		return nil, cmp.Or(newestErr, err)
	case installed.Version > a.newest.Version():
		return fmt.Errorf("this process lacks version %d, which starts the instances: finish the deployment", installed.Version), nil
	case started && !rt.Split:
		return fmt.Errorf("its event has started instance %q already: cancel to drop it", key), nil
	case last != nil && !last.freesKey():
		return fmt.Errorf("instance %q still has its key: retry when that has ended, or cancel to drop it", key), nil
	}
	in := input{Input: flow.Input{Event: rt.Event, Stored: e, Payload: rt.Payload}, causation: e.ID.String()}
	if refusal := a.keepAlive(ctx, tx, func() error { return a.startRun(ctx, a.newest, key, in) }); refusal != nil {
		return refusal, ctx.Err()
	}
	a.inst = a.latest[key]
	a.inst.history = append(a.inst.history, a.entry("retry: its start event was held"))
	if err := p.offerStored(ctx, tx, startedRun{a.inst, last == nil}, 0, map[store.Delivery]bool{}); err != nil {
		return nil, reactionError{err}
	}
	p.saveEarly(b)
	return nil, a.write(ctx, tx, b)
}

// cancelForHeld cancels the run that a held request names, as an operator's cancel does.
func (a *action) cancelForHeld(ctx context.Context, tx pgx.Tx, b *pgx.Batch, parts []routedEvent) (refusal, err error) {
	if err := tx.SendBatch(ctx, a.load(&pgx.Batch{}, distinct(keysOf(parts)), nil)).Close(); err != nil {
		return nil, fmt.Errorf("saga: lock the instance of a held request of %q: %w", a.name, err)
	}
	target := a.requestedRun(parts)
	switch {
	case target == nil:
		return errors.New("the run that it names is no longer the latest of its key: answer the request manually, and cancel to drop it"), nil
	case a.mustBuffer(target):
		return fmt.Errorf("instance %q is paused or has buffered inputs, or this process cannot run it: resolve that first", target.Key), nil
	}
	a.inst, a.item.Action.Name = target, flow.ActionCancel
	return a.passToMachine(ctx, tx, b)
}

// requestedRun returns the locked run for which the request was held, or nil.
func (a *action) requestedRun(parts []routedEvent) *instance {
	for _, part := range parts {
		for _, rt := range part.routes {
			for _, key := range rt.keys {
				if inst := a.latest[key]; inst != nil && heldCancelKey(rt.EventPart, inst.ID) == a.inst.Key {
					return inst
				}
			}
		}
	}
	return nil
}
