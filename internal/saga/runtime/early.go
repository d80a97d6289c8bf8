package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// An event that is routed by key can overtake the start event of its instance: the start event may be blocked, or a broker
// may deliver it later. Such an early event is stored, and the run receives it when it starts.

// earlyEvents tracks early events within one transaction. Its maps hold log positions by instance key.
type earlyEvents struct {
	last        map[string]int64         // the latest stored early event
	added       map[string][]store.Input // the early events of this batch, in order
	used        map[string][]int64       // the early events that were delivered and must be deleted
	activeUntil map[string]int64         // a run was active up to this position, so an earlier start event is a duplicate
	started     []startedRun             // the runs that the current event started
}

// errEarlyFailed reports that a new run failed while reacting to an early event.
var errEarlyFailed = errors.New("saga: an early event has failed")

// ExpectReordering implements [consumer.OrderSensitive]. It sorts the batch, so that events can be early only across
// batches.
func (p *eventPlan) ExpectReordering() {
	p.reordered = true
	slices.SortStableFunc(p.events, func(a, b routedEvent) int { return a.event.Position.Compare(b.event.Position) })
}

// answersMayPrecede reports whether an event can have the key of a run whose start event follows it in the log.
func (sg *Saga) answersMayPrecede() bool { return sg.routing.ByKey && !sg.routing.OnlyEventIDs() }

// keysWithoutRun returns the keys for which the event may be early. Each maps to its last run, which has ended, or to
// nil.
func (p *eventPlan) keysWithoutRun(routed *routedEvent, seen map[store.Delivery]bool) map[string]*instance {
	rt := routed.routeFor(p.newest) // only this version starts runs
	if rt == nil || !p.reordered && !p.routing.ByKey || p.IsCleaned(routed.event.Position.Ordinal()) {
		return nil
	}
	keys := map[string]*instance{}
	for _, key := range rt.keys {
		last := p.latest[key]
		if last == nil || last.freesKey() && !p.predatesRun(routed, last, seen) && p.origins[routed.cause].From != last.ID {
			keys[key] = last
		}
	}
	return keys
}

// storeEarly is called after an event's delivery. It stores the event as early for each of the keys where it had no
// effect. sent is the length of p.sends before the delivery.
func (p *eventPlan) storeEarly(routed *routedEvent, keys map[string]*instance, sent int) error {
	for key, last := range keys {
		if p.latest[key] != last || last != nil && p.hadEffect(last, sent) {
			continue
		}
		matched := p.hasInstance(routed)
		isPersonal := p.isPersonalKey(routed, key)
		if !p.reordered && (isPersonal || !p.answersMayPrecede()) {
			if !matched {
				p.dropUnmatched(key, isPersonal, routed.event)
			}
			continue
		}
		encoded, err := store.EncodeInput(flow.Input{Event: routed.event, ByKey: true}, routed.event.ID.String())
		if err != nil {
			return fmt.Errorf("saga: store an early event for key %q of %q: %w", key, p.name, err)
		}
		encoded.Number = routed.event.Position.Ordinal()
		switch {
		case isPersonal:
			encoded.Kind = store.InputPersonal
		case matched:
			encoded.Kind = store.InputLate
		}
		p.early.added[key] = append(p.early.added[key], encoded)
	}
	return nil
}

// saveEarly stores the batch's early events, and removes those that runs have taken.
func (p *eventPlan) saveEarly(b *pgx.Batch) {
	for key, events := range p.early.added {
		for _, e := range events {
			if !slices.Contains(p.early.used[key], e.Number) {
				p.changes.AddEarly(key, e.Number, e)
			}
		}
	}
	for key, positions := range p.early.used {
		if p.early.last[key] > 0 {
			p.Store.RemoveInputs(b, store.ID{Key: key}, positions)
		}
	}
}

// hadEffect reports whether an input reopened an ended run, was buffered by it, or made it send a command. sent is the
// length of p.sends before the input.
func (p *eventPlan) hadEffect(inst *instance, sent int) bool {
	reopened := !inst.ended() && !inst.Header.Reopened
	return reopened || len(inst.buffer) > 0 || slices.ContainsFunc(p.sends[sent:], func(s store.Command) bool { return s.From == inst.ID })
}

// deliverEarly delivers early events to the runs that the event at index started.
func (p *eventPlan) deliverEarly(ctx context.Context, tx pgx.Tx, index int, seen map[store.Delivery]bool) error {
	for _, run := range p.early.started {
		if err := p.offerStored(ctx, tx, run, index, seen); err != nil {
			return err
		}
		if err := p.offerEarly(ctx, run, p.early.added[run.Key], index, seen); err != nil {
			return err
		}
	}
	p.early.started = nil
	return nil
}

// offerStored passes the early events of earlier batches to a new run.
func (p *eventPlan) offerStored(ctx context.Context, tx pgx.Tx, run startedRun, index int, seen map[store.Delivery]bool) error {
	if p.early.last[run.Key] == 0 {
		return nil
	}
	after, err := p.Store.EarlyFloor(ctx, tx, run.Key, run.Began, maxPreceding)
	if err != nil {
		return err
	}
	for after < p.early.last[run.Key] {
		page, err := p.Store.Early(ctx, tx, run.Key, after)
		if err != nil || len(page) == 0 {
			return err
		}
		if err := p.offerEarly(ctx, run, page, index, seen); err != nil {
			return err
		}
		after = page[len(page)-1].Number
	}
	return nil
}

// offerEarly passes early events to a new run, unless another has taken them.
func (p *eventPlan) offerEarly(ctx context.Context, run startedRun, events []store.Input, index int, seen map[store.Delivery]bool) error {
	for _, stored := range events {
		if stored.Number == run.Began || slices.Contains(p.early.used[run.Key], stored.Number) {
			continue
		}
		var err error
		if stored.Number < run.Began {
			err = p.applyPreceding(ctx, run, stored, index, seen)
		} else {
			err = p.applyEarly(ctx, run.instance, stored, index, seen)
		}
		if service.Marked(err) {
			return inputError(index, err)
		} else if err != nil {
			return errEarlyFailed
		}
	}
	return nil
}

// applyEarly lets a new run react to an early event. If the run has ended and ignores the event, the event stays stored
// for the next run.
//
// Once an early event has failed, the batch is repeated and such events are buffered instead. The poller then retries
// the event and marks the instance as stuck, so that an operator can skip it without discarding the start event.
func (p *eventPlan) applyEarly(ctx context.Context, inst *instance, stored store.Input, index int, seen map[store.Delivery]bool) error {
	active, sent := !inst.ended(), len(p.sends)
	if p.bufferEarly || len(inst.buffer) > 0 {
		stored.Kind = store.InputEvent
		inst.buffer = append(inst.buffer, stored)
		p.counts[Held]++
	} else {
		decoded, causation, err := stored.Decode()
		if err != nil {
			return err
		}
		in := input{Input: decoded, index: index, causation: causation}
		if err := p.safely(func() error { return p.applyOnce(ctx, inst, in, seen) }); err != nil {
			return err
		}
	}
	if active {
		p.early.activeUntil[inst.Key] = max(p.early.activeUntil[inst.Key], stored.Number)
	}
	if active || p.hadEffect(inst, sent) {
		p.early.used[inst.Key] = append(p.early.used[inst.Key], stored.Number)
	}
	return nil
}

// checkLateStart handles a start event that later events have overtaken. If a run was active at its position in the
// log, the event is a duplicate. It must not start another run merely because the later events have since ended that
// one.
func (p *eventPlan) checkLateStart(ctx context.Context, tx pgx.Tx, routed *routedEvent, seen map[store.Delivery]bool) error {
	rt, position := routed.routeFor(p.newest), routed.event.Position.Ordinal()
	if rt == nil || !rt.starts {
		return nil
	}
	if last := p.latest[rt.startKey]; last == nil || !last.freesKey() || position >= last.Position || seen[store.ID{Key: rt.startKey}.Delivery(routed.event.ID)] {
		return nil
	}
	active, err := p.Store.ActiveAt(ctx, tx, rt.startKey, position)
	if active {
		p.early.activeUntil[rt.startKey] = max(p.early.activeUntil[rt.startKey], position+1)
	}
	return err
}
