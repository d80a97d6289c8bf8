package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// An event that is routed by key can overtake the start event of its instance: the start event may be blocked, or a broker
// may deliver it later. Such an early event is stored, and the run receives it when it starts.

// earlyEvents tracks early events within one transaction. Its maps hold log positions by instance key.
type earlyEvents struct {
	last        map[string]int64   // the latest stored early event
	used        map[string][]int64 // the early events that were delivered and must be deleted
	activeUntil map[string]int64   // a run was active up to this position, so an earlier start event is a duplicate
	started     []*instance        // the runs that the current event started
}

// errEarlyFailed reports that a new run failed while reacting to an early event.
var errEarlyFailed = errors.New("saga: an early event has failed")

// ExpectReordering implements [consumer.OrderSensitive]. It sorts the batch, so that events can be early only across
// batches.
func (p *eventPlan) ExpectReordering() {
	p.reordered = true
	slices.SortStableFunc(p.events, func(a, b routedEvent) int { return a.event.Position.Compare(b.event.Position) })
}

// keysWithoutRun returns the keys for which the event may be early. Each maps to its last run, which has ended, or to
// nil.
func (p *eventPlan) keysWithoutRun(routed *routedEvent, seen map[store.Delivery]bool) map[string]*instance {
	rt := routed.routeFor(p.newest) // only this version starts runs
	if !p.reordered || rt == nil {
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
		encoded, err := store.EncodeInput(flow.Input{Event: routed.event, ByKey: true}, routed.event.ID.String())
		if err != nil {
			return fmt.Errorf("saga: store an early event for key %q of %q: %w", key, p.name, err)
		}
		p.changes.AddEarly(key, routed.event.Position.Ordinal(), encoded)
	}
	return nil
}

// hadEffect reports whether an input reopened an ended run, was buffered by it, or made it send a command. sent is the
// length of p.sends before the input.
func (p *eventPlan) hadEffect(inst *instance, sent int) bool {
	reopened := !inst.ended() && !inst.Header.Reopened
	return reopened || len(inst.buffer) > 0 || slices.ContainsFunc(p.sends[sent:], func(s store.Command) bool { return s.From == inst.ID })
}

// deliverEarly delivers stored early events to the runs that the event at index started. A run receives only those that
// follow its start event in the log.
func (p *eventPlan) deliverEarly(ctx context.Context, tx pgx.Tx, index int, seen map[store.Delivery]bool) error {
	for _, inst := range p.early.started {
		for after := inst.Began; after < p.early.last[inst.Key]; {
			page, err := p.Store.Early(ctx, tx, inst.Key, after)
			if err != nil {
				return err
			}
			if len(page) == 0 {
				break
			}
			for _, stored := range page {
				if err := p.applyEarly(ctx, inst, stored, index, seen); service.Marked(err) {
					return inputError(index, err)
				} else if err != nil {
					return errEarlyFailed
				}
			}
			after = page[len(page)-1].Number
		}
	}
	p.early.started = nil
	return nil
}

// applyEarly lets a new run react to an early event. If the run has ended and ignores the event, the event stays stored
// for the next run.
//
// Once an early event has failed, the batch is repeated and such events are buffered instead. The poller then retries
// the event and marks the instance as stuck, so that an operator can skip it without discarding the start event.
func (p *eventPlan) applyEarly(ctx context.Context, inst *instance, stored store.Input, index int, seen map[store.Delivery]bool) error {
	if slices.Contains(p.early.used[inst.Key], stored.Number) {
		return nil
	}
	active, sent := !inst.ended(), len(p.sends)
	if p.bufferEarly {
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
		p.early.activeUntil[inst.Key] = stored.Number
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
