package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// An event that is routed by key can overtake the start event of its instance: the start event may be blocked, or a broker
// may deliver it later. Such an early event is stored, and the run receives it when it starts.

// earlyEvents tracks reordering within one transaction. Its maps are by instance key, and hold positions.
type earlyEvents struct {
	last        map[string]int64   // of the latest stored early event
	used        map[string][]int64 // of the early events to delete
	activeUntil map[string]int64   // a start event before this position found an active run in log order
	started     []*instance        // by the current event
}

// errEarlyFailed reports that a new run has failed at an early event.
var errEarlyFailed = errors.New("saga: an early event has failed")

// ExpectReordering implements [consumer.OrderSensitive]. Sorting rules out reordering within the batch.
func (p *eventPlan) ExpectReordering() {
	p.reordered = true
	slices.SortStableFunc(p.events, func(a, b routedEvent) int { return a.event.Position.Compare(b.event.Position) })
}

// keysWithoutRun returns the keys for which c may be early, each with its ended run or nil.
func (p *eventPlan) keysWithoutRun(c *routedEvent, seen map[store.Delivery]bool) map[string]*instance {
	v := c.routeFor(p.newest) // only this version starts runs
	if !p.reordered || v == nil {
		return nil
	}
	keys := map[string]*instance{}
	for _, key := range v.keys {
		last := p.latest[key]
		if last == nil || last.ended() && !p.predatesRun(c, last, seen) && p.origins[c.cause].From != last.ID {
			keys[key] = last
		}
	}
	return keys
}

// storeEarly stores c, after its delivery, for each of the keys where it has had no effect. sent is the length of p.sends
// before the delivery.
func (p *eventPlan) storeEarly(c *routedEvent, keys map[string]*instance, sent int) error {
	for key, last := range keys {
		if p.latest[key] != last || last != nil && p.acted(last, sent) {
			continue
		}
		encoded, err := store.EncodeInput(flow.Input{Event: c.event, ByKey: true}, c.event.ID.String())
		if err != nil {
			return fmt.Errorf("saga: store an early event for key %q of %q: %w", key, p.name, err)
		}
		p.changes.AddEarly(key, c.event.Position.Ordinal(), encoded)
	}
	return nil
}

// acted reports whether a run that had ended has reopened, buffered an input, or added to p.sends beyond the length sent.
func (p *eventPlan) acted(in *instance, sent int) bool {
	return !in.ended() || len(in.buffer) > 0 || slices.ContainsFunc(p.sends[sent:], func(s store.Command) bool { return s.From == in.ID })
}

// deliverEarly gives the runs that the event at index has started the early events that follow it in the log.
func (p *eventPlan) deliverEarly(ctx context.Context, tx pgx.Tx, index int, seen map[store.Delivery]bool) error {
	for _, in := range p.early.started {
		for after := in.Began; after < p.early.last[in.Key]; {
			page, err := p.Store.Early(ctx, tx, in.Key, after)
			if err != nil {
				return err
			}
			if len(page) == 0 {
				break
			}
			for _, stored := range page {
				if err := p.applyEarly(ctx, in, stored, index, seen); unavailable(err) {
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

// applyEarly lets a new run react to an early event. An event that the run ignores after its end stays for the next run.
//
// After a failure the event is buffered instead. The poller then retries it and makes the instance stuck, so an operator can
// skip the event without discarding the start event.
func (p *eventPlan) applyEarly(ctx context.Context, in *instance, stored store.Input, index int, seen map[store.Delivery]bool) error {
	if slices.Contains(p.early.used[in.Key], stored.Number) {
		return nil
	}
	active, sent := !in.ended(), len(p.sends)
	if p.bufferEarly {
		in.buffer = append(in.buffer, stored)
		p.counts[Held]++
	} else {
		decoded, causation, err := stored.Decode()
		if err != nil {
			return err
		}
		s := input{Input: decoded, index: index, causation: causation}
		if err := p.safely(func() error { return p.applyOnce(ctx, in, s, seen) }); err != nil {
			return err
		}
	}
	if active {
		p.early.activeUntil[in.Key] = stored.Number
	}
	if active || p.acted(in, sent) {
		p.early.used[in.Key] = append(p.early.used[in.Key], stored.Number)
	}
	return nil
}

// checkLateStart finds out whether a start event that later events have overtaken is a duplicate in log order. It must not
// start another run merely because those events have ended the first.
func (p *eventPlan) checkLateStart(ctx context.Context, tx pgx.Tx, c *routedEvent, seen map[store.Delivery]bool) error {
	v, position := c.routeFor(p.newest), c.event.Position.Ordinal()
	if v == nil || !v.starts {
		return nil
	}
	if last := p.latest[v.start]; last == nil || !last.ended() || position >= last.Position || seen[store.ID{Key: v.start}.Delivery(c.event.ID)] {
		return nil
	}
	active, err := p.Store.ActiveAt(ctx, tx, v.start, position)
	if active {
		p.early.activeUntil[v.start] = max(p.early.activeUntil[v.start], position+1)
	}
	return err
}
