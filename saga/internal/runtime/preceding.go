package runtime

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// An early event can also precede the start event in the log, as when a provider's webhook is recorded before the order.
// [flow.Routing.Preceding] says whether it counts, is ignored or is reported as dropped.

// maxPreceding limits the stored events before its start that a run examines. A busy key can have thousands.
const maxPreceding = 100

// startedRun is a run with its start event.
type startedRun struct {
	*instance
	start *eventstore.RecordedEvent
	first bool // the key has had no other run
}

// applyPreceding delivers or drops an early event that precedes the start of a new run.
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

// admitPreceding reports whether a run receives an event that precedes its start. If not, it reports the drop.
func (p *eventPlan) admitPreceding(run startedRun, e *eventstore.RecordedEvent, index int) (bool, error) {
	var parts []flow.EventPart
	err := p.safely(func() (err error) {
		parts, err = flow.Expand(p.newest, e)
		return err
	})
	if err != nil || len(parts) == 0 {
		return false, err
	}
	counted := max(0, slices.IndexFunc(parts, func(part flow.EventPart) bool { return p.routing.Preceding(part.Event, run.start).Counts() }))
	answer := p.routing.Preceding(parts[counted].Event, run.start)
	if run.first && run.machine == p.newest && answer.Counts() {
		if answer.Earlier == flow.EarlierGuessed {
			p.guesses = append(p.guesses, guess{flow.GuessAt{Guess: flow.GuessEarlierCounts, Step: answer.Step}, run.Key})
		}
		return true, nil
	}
	forRunBefore := !run.first && (!p.doubtsLateEvents() || !flow.Raced(e, run.start))
	if forRunBefore && answer.Earlier != flow.EarlierCounted {
		return false, nil
	}
	p.dropPreceding(run.Key, parts[counted].Event)
	if !p.mustBuffer(run.instance) && run.state != nil {
		entry := flow.Entry{Kind: "ignored", Text: parts[0].Event.Type + ", which was recorded before the start event"}
		p.record(run.instance, input{Input: flow.Input{Event: e}, index: index}, flow.Effects{Ignored: 1, History: []flow.Entry{entry}})
	}
	return false, nil
}

// dropPreceding reports an answer that precedes the start of its run, unless its wait declares that it ignores those.
func (p *eventPlan) dropPreceding(key string, e *eventstore.RecordedEvent) {
	if p.routing.Awaited[e.Type].Earlier != flow.EarlierIgnored {
		p.drop(flow.AnswerEarly, key, e)
	}
}

// doubtsLateEvents reports whether an event that follows the end of a run may be meant for the next one. For a delayed
// command it is normal that the cancelling event comes too late.
func (sg *Saga) doubtsLateEvents() bool { return sg.newest.Kind() != "after" }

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
		start, first, err := p.Store.StartOf(ctx, tx, inst.Row)
		if err != nil {
			return err
		}
		if start == nil {
			p.dropPreceding(key, rt.Event)
			continue
		}
		first = first && p.Now.Sub(e.RecordedAt) < p.cfg.KeepEnded // a run that received an older event may have been removed
		admitted, err := p.admitPreceding(startedRun{inst, start, first}, e, routed.index)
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
