package runtime

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// An early event can also precede the start event in the log, as when a provider's webhook is recorded before the order.
// [flow.Routing.Preceding] says whether it counts, is ignored or is held. A held event is the first buffered input of its
// run, so that no deadline passes while an operator decides.

// maxPreceding limits the stored events before its start that a run examines. A busy key can have thousands.
const maxPreceding = 100

// startedRun is a run that has just started.
type startedRun struct {
	*instance
	first bool // the key has had no other run
}

// applyPreceding delivers, ignores or holds an early event that precedes the start of a new run.
func (p *eventPlan) applyPreceding(ctx context.Context, run startedRun, stored store.Input, index int, seen map[store.Delivery]bool) error {
	run.first = run.first && stored.Kind == store.InputEvent
	p.early.used[run.Key] = append(p.early.used[run.Key], stored.Number)
	admitted := false
	in, _, err := stored.Decode()
	if err == nil {
		admitted, err = p.admitPreceding(run, in.Event, index)
	}
	if admitted || err != nil && p.bufferEarly { // an operator decides about an event that cannot be read
		return p.applyEarly(ctx, run.instance, stored, index, seen)
	}
	return err
}

// admitPreceding reports whether a run receives an event that precedes its start. If not, it ignores or holds the event.
func (p *eventPlan) admitPreceding(run startedRun, e *eventstore.RecordedEvent, index int) (bool, error) {
	var parts []flow.EventPart
	err := p.safely(func() (err error) {
		parts, err = flow.Expand(p.newest, e)
		return err
	})
	if err != nil {
		return false, err
	}
	switch earlier := p.routing.Preceding(parts, run.first && run.machine == p.newest); {
	case earlier == flow.EarlierCounted:
		return true, nil
	case earlier == flow.EarlierHeld && cmp.Or(run.state, &run.Header).State != flow.Completed:
		held, err := store.EncodeInput(flow.Input{Event: e, ByKey: true, Earlier: true}, e.ID.String())
		if err != nil {
			return false, fmt.Errorf("saga: hold an earlier event of %s: %w", run.Header.Ref, err)
		}
		run.buffer = append(run.buffer, held)
		p.markChanged(run.instance, index)
		p.counts[Held]++
	case !p.mustBuffer(run.instance) && run.state != nil:
		p.ignoreEarlier(run.instance, input{Input: flow.Input{Event: e}, index: index})
	}
	return false, nil
}

func (t *txn) ignoreEarlier(inst *instance, in input) {
	entry := flow.Entry{Kind: "ignored", Text: in.Event.Type + ", which was recorded before the start event"}
	t.record(inst, in, flow.Effects{Ignored: 1, History: []flow.Entry{entry}})
}

// applyEarlier fails for a held event, unless the definition has since declared what it means.
func (t *txn) applyEarlier(ctx context.Context, inst *instance, in input) error {
	parts, err := flow.Expand(t.newest, in.Event)
	if err != nil {
		return err
	}
	earlier := t.routing.Preceding(parts, inst.Run == 1)
	if earlier == flow.EarlierHeld {
		return t.routing.EarlierError(in.Event.Type)
	}
	if err := t.clearFailure(inst); err != nil {
		return err
	}
	if earlier == flow.EarlierCounted {
		return t.applyParts(ctx, inst, in)
	}
	t.ignoreEarlier(inst, in)
	return nil
}

// countEarlier applies an operator's retry to a run that is stuck at a held event: the event counts.
func (a *action) countEarlier(ctx context.Context, tx pgx.Tx, b *pgx.Batch) (refusal, err error) {
	first, err := a.Store.Inputs(ctx, tx, a.inst.ID, 1)
	if err != nil || len(first) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("saga: the buffered inputs of %s are missing", a.inst.Header.Ref))
	}
	var in input
	if in.Input, in.causation, err = first[0].Decode(); err != nil {
		return err, nil
	}
	if err := a.clearFailure(a.inst); err != nil {
		return nil, err
	}
	a.inst.history = append(a.inst.history, a.entry("retry: the event from before the start counts"))
	if refusal := a.keepAlive(ctx, tx, func() error { return a.applyParts(ctx, a.inst, in) }); refusal != nil {
		return refusal, ctx.Err()
	}
	a.markChanged(a.inst, 0)
	return nil, a.writeWithout(ctx, tx, b, a.inst, first)
}

// deliverOvertaken handles an event that precedes the start of a run, but arrives after it.
func (p *eventPlan) deliverOvertaken(ctx context.Context, tx pgx.Tx, routed *routedEvent, seen map[store.Delivery]bool) error {
	rt := routed.routeFor(p.newest)
	_, caused := p.origins[routed.cause]
	if !p.reordered || !p.routing.ByKey || rt == nil || rt.starts || caused {
		return nil
	}
	e := routed.event
	for _, key := range rt.keys {
		inst := p.latest[key]
		inAnyRun := store.ID{Key: key}.Delivery(e.ID)
		if inst == nil || e.Position.Ordinal() >= inst.Began || p.IsCleaned(e.Position.Ordinal()) || seen[inAnyRun] {
			continue
		}
		seen[inAnyRun] = true // for the other parts of a split event
		first, err := p.Store.IsFirstRun(ctx, tx, inst.ID)
		if err != nil {
			return err
		}
		first = first && p.Now.Sub(e.RecordedAt) < p.cfg.KeepEnded // a run that received an older event may have been removed
		admitted, err := p.admitPreceding(startedRun{inst, first}, e, routed.index)
		in := input{Input: flow.Input{Event: e, ByKey: true}, index: routed.index, causation: e.ID.String()}
		switch {
		case admitted && p.mustBuffer(inst):
			err = p.react(ctx, inst, in)
		case admitted:
			err = p.safely(func() error { return p.applyOnce(ctx, inst, in, seen) })
		}
		if err != nil {
			return inputError(routed.index, err)
		}
	}
	return nil
}
