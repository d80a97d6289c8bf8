package runtime

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// An event is unmatched if a definition has a reaction for it, but it reaches no instance although it is probably meant
// for one. See [flow.StreamWatcher] and [flow.Canceller].

const startSearchTimeout = 2 * time.Second

// unmatchedEvent is an unmatched event, to be logged after the commit.
type unmatchedEvent struct {
	event        *eventstore.RecordedEvent
	key, message string
}

// watched reports whether the route's event reaches an instance only by its cause.
func (rt *route) watched() bool {
	w, ok := rt.machine.(flow.StreamWatcher)
	return ok && w.Watches(rt.Event.Type)
}

// findStreamKeys sets streamKeys in the routes of watched events. Only a start event with a Key function has to be read,
// and only for events that the saga did not cause, so that its own answers cost no query.
func (p *eventPlan) findStreamKeys(ctx context.Context) {
	var types, streams []string
	byStream := map[eventstore.StreamID][]*route{}
	for _, routed := range p.events {
		for n := range routed.routes {
			rt, e := &routed.routes[n], routed.event
			if !rt.watched() {
				continue
			}
			if id := e.ShortStream().ID; flow.CheckKey(id) == nil {
				rt.streamKeys = []string{tenancy.Prefix(tenancy.Of(&e.EventData), id)}
			}
			if keyed := rt.machine.(flow.StreamWatcher).KeyedStartTypes(); len(keyed) > 0 && e.Metadata.Actor != actorOf(p.name) {
				types = append(types, keyed...)
				streams = append(streams, e.Stream.String())
				byStream[e.Stream] = append(byStream[e.Stream], rt)
			}
		}
	}
	if len(streams) == 0 {
		return
	}
	pool := p.pool.Load()
	limited, cancel := pool.Latency.WithTimeout(ctx, startSearchTimeout)
	defer cancel()
	starts, err := p.Store.StartEvents(limited, pool.Background, distinct(streams), p.versions[len(p.versions)-1].StoredTypes(distinct(types)))
	if err != nil && ctx.Err() == nil { // the search only serves a report, so it must not block the saga
		p.log.Warn("saga: looking for the instances of unmatched events failed", "error", err.Error())
	}
	for n := range starts {
		for _, rt := range byStream[starts[n].Stream] {
			rt.streamKeys = append(rt.streamKeys, p.startKeys(rt.machine, &starts[n])...)
		}
	}
}

// startKeys returns the keys of the instances that an event starts in m. It returns none if the definition fails on the
// event, which has then started nothing.
func (sg *Saga) startKeys(m flow.Machine, e *eventstore.RecordedEvent) (keys []string) {
	_ = sg.safely(func() error {
		parts, err := flow.Expand(m, e)
		for _, part := range parts {
			if key, starts, err := m.Starts(part.Event, part.Payload); starts && err == nil {
				keys = append(keys, tenancy.Prefix(tenancy.Of(&e.EventData), key))
			}
		}
		return err
	})
	return keys
}

// deliverUnmatched passes a watched event that no command of the saga caused to the active runs that its stream started.
func (p *eventPlan) deliverUnmatched(routed *routedEvent, rt *route, seen map[store.Delivery]bool, deliver func(*instance) error) error {
	if _, caused := p.origins[routed.cause]; caused {
		return nil
	}
	for _, key := range rt.streamKeys {
		inst := p.latest[key]
		if inst == nil || inst.machine != rt.machine || inst.freesKey() || p.predatesRun(routed, inst, seen) {
			continue
		}
		if p.safely(func() error { return p.restore(inst) }) != nil || !rt.machine.(flow.StreamWatcher).StartedIn(inst.state, rt.Event) {
			continue
		}
		before := p.counts[Unmatched]
		if err := deliver(inst); err != nil {
			return err
		}
		if p.counts[Unmatched] > before {
			p.unmatched = append(p.unmatched, unmatchedEvent{rt.Event, key,
				"saga: React does not receive an event of an instance's starting stream, because no command of the instance caused it: declare it with ReactKey"})
		}
	}
	return nil
}

// hasInstance reports whether any key of the event has a run. Two versions can give one event different keys.
func (p *eventPlan) hasInstance(routed *routedEvent) bool {
	return slices.ContainsFunc(routed.routes, func(rt route) bool {
		return slices.ContainsFunc(rt.keys, func(key string) bool { return p.latest[key] != nil })
	})
}

// noteMissingInstance reports a request to cancel whose key has no instance.
func (p *eventPlan) noteMissingInstance(routed *routedEvent, rt *route, key string) {
	noted := func(u unmatchedEvent) bool { return u.event.ID == rt.Event.ID && u.key == key } // for another version
	if !rt.cancels(key) || p.hasInstance(routed) || slices.ContainsFunc(p.unmatched, noted) {
		return
	}
	p.counts[Unmatched]++
	p.unmatched = append(p.unmatched, unmatchedEvent{rt.Event, key,
		"saga: an event of CancelOn has no instance, which has not started or was removed after KeepEnded: check its key, and answer the request manually"})
}

// logUnmatched logs the unmatched events of a committed batch.
func (p *eventPlan) logUnmatched() {
	for _, u := range p.unmatched {
		if allowed, leftOut := p.unmatchedLog.allow(time.Now()); allowed {
			p.log.Warn(u.message, "key", u.key, "type", u.event.Type, "event", u.event.ID, "left_out", leftOut)
		}
	}
}
