package inboxworker

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// outcome is the result of routing a message.
type outcome int

const (
	routed    outcome = iota // added to the step, or dropped
	held                     // buffered until its predecessor arrives
	postponed                // to be routed again in the next step
)

// admit checks and routes a message from the broker.
func (f *feed) admit(ctx context.Context, s *step, it *item) (outcome, error) {
	valid, err := f.screen(ctx, s, it)
	switch {
	case err != nil:
		return routed, err
	case s.postponed:
		return postponed, nil
	case !valid:
		f.unacked = append(f.unacked, it.deliveries...)
		return routed, nil
	case f.in.cfg.Mode == inbox.Latest:
		if diverged, err := f.diverged(s, it); diverged {
			return postponed, err
		}
		f.routeLatest(s, it)
		return routed, nil
	}
	return f.route(ctx, s, it)
}

// route asks [Judge] about a message in mode Chain, and adds it to the step, buffers it or drops it.
func (f *feed) route(ctx context.Context, s *step, it *item) (outcome, error) {
	p := it.Partition
	if !f.started[p] {
		if it.Kind != outbox.KindHead {
			return held, f.holdUntilStarted(ctx, it)
		}
		if !f.startAtRecent(p) {
			f.started[p] = true
			it.Previous = eventstore.Position{} // messages before the head message are never applied
		}
	}
	if diverged, err := f.diverged(s, it); diverged {
		return postponed, err
	}
	known := Known{Applied: f.read[p]}
	if it.Kind != outbox.KindHead && f.awaited[it.PartitionKey] && !it.Position.After(known.Applied) {
		if s.touched[it.PartitionKey] || len(s.batch.Events) > 0 { // the step may still change the key's rows
			return postponed, nil
		}
		var err error
		if known, err = f.readKnown(ctx, it); err != nil {
			return routed, err
		}
	}
	switch verdict := Judge(it.arrival(), known); verdict {
	case Early:
		f.hold(it)
		return held, nil
	case Drop:
		f.in.state.repeated.Add(1)
	case Skip, Settle, Await, Forget:
		if len(s.batch.Events) > 0 { // a batch may commit in parts, and its rows would commit only with the last part
			return postponed, nil
		}
		f.changePlaceholder(s, it, verdict)
	case Apply, Join: // the worker queues the message if its key is blocked
		if it.Kind.IsMessage() {
			if len(s.touched) > 0 {
				return postponed, nil
			}
			s.batch.Events = append(s.batch.Events, it.RecordedEvent)
			s.bytes += it.size()
		} else if it.Kind == outbox.KindSkip { // unlike a head message, a discard marker is sent only once, so force a commit
			s.queue = append(s.queue, func(*pgx.Batch) {})
		}
		f.advance(s, it)
	}
	f.unacked = append(f.unacked, it.deliveries...)
	s.full = s.full || len(s.batch.Events) >= f.limit || s.bytes >= pagesize.Bytes
	return routed, nil
}

// readKnown reads the held rows of a message's partition key.
func (f *feed) readKnown(ctx context.Context, it *item) (Known, error) {
	own, lowest, err := f.in.owner.FindHeld(ctx, f.db, it.PartitionKey, it.Position)
	if err != nil {
		return Known{}, fmt.Errorf("inbox: read the placeholders of %s: %w", f.in.ref, err)
	}
	return Known{Applied: f.read[it.Partition], Own: own, Lowest: lowest}, nil
}

// advance moves the partition's checkpoint to the message, unless it is already further.
func (f *feed) advance(s *step, it *item) {
	if p := it.Partition; it.Position.After(f.read[p]) {
		f.read[p] = it.Position
		f.moveTail(s, it)
		s.changed[p] = true
	}
}

// routeLatest adds a message to the step in arrival order. In mode Latest, latestPlan skips outdated versions.
func (f *feed) routeLatest(s *step, it *item) {
	f.trackMissed(it)
	if it.Kind.IsMessage() {
		s.batch.Events = append(s.batch.Events, it.RecordedEvent)
		s.bytes += it.size()
	}
	if it.Kind != outbox.KindSkip {
		f.advance(s, it)
	}
	f.unacked = append(f.unacked, it.deliveries...)
	s.full = s.full || len(s.batch.Events) >= f.limit || s.bytes >= pagesize.Bytes
}

// changePlaceholder adds to the step the creation, filling or deletion of a message's placeholder.
func (f *feed) changePlaceholder(s *step, it *item, verdict Verdict) {
	h := consumer.HeldMessage{Kind: consumer.Redelivered, Event: it.RecordedEvent, Previous: it.Previous}
	switch verdict {
	case Skip:
		h.Kind = consumer.Awaited
		f.awaited[it.PartitionKey] = true // never cleared in this term: a stale entry costs only one query per duplicate
		f.advance(s, it)
	case Forget:
		h.Kind = consumer.Discarded
	}
	s.touched[it.PartitionKey] = true
	s.batch.Held = append(s.batch.Held, h)
	s.bytes += it.size()
}
