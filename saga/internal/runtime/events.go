package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// eventApplier consumes the events of a saga or reactor.
type eventApplier struct{ sg *Saga }

// Relaxed implements [consumer.Applier]: commands leave the database.
func (eventApplier) Relaxed() bool { return false }

// Plan implements [consumer.Applier]: it finds out which instances the events are about.
func (a eventApplier) Plan(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	if a.sg.reactor != nil {
		return a.sg.planReactor(ctx, events)
	}
	p := &eventPlan{txn: a.sg.newTxn(), events: make([]routedEvent, 0, len(events))}
	for i := range events {
		err := a.sg.safely(func() error {
			parts, err := a.sg.route(&events[i], i)
			p.events = append(p.events, parts...)
			return err
		})
		if err != nil {
			return nil, inputError(i, err)
		}
	}
	return p, nil
}

// routedEvent is an event, or one part of a split event, with its route in each version that reads it.
type routedEvent struct {
	event  *eventstore.RecordedEvent // as stored
	index  int                       // of event in the batch
	part   int
	cause  uuid.UUID // the command that caused it, if it may be an answer to one
	routes []route
}

// route lists the instances that an event concerns in one version.
type route struct {
	flow.EventPart
	machine flow.Machine
	starts  bool
	start   string
	keys    []string
	answers bool
}

// route asks each version that reads the event, and returns its parts in order.
func (sg *Saga) route(e *eventstore.RecordedEvent, index int) ([]routedEvent, error) {
	routed := []routedEvent{{event: e, index: index}}
	read, answers := false, false
	for _, m := range sg.machines {
		parts, err := flow.Expand(m, e)
		if err != nil {
			return nil, err
		}
		for _, part := range parts {
			v, err := sg.routeIn(m, part)
			if err != nil {
				return nil, err
			}
			for len(routed) <= part.Index {
				routed = append(routed, routedEvent{event: e, index: index, part: len(routed)})
			}
			routed[part.Index].routes = append(routed[part.Index].routes, v)
			read, answers = true, answers || v.answers
		}
	}
	if answers || !read { // if unread here, a version that this process lacks may read it
		if id, err := uuid.Parse(e.Metadata.CausationID); err == nil {
			for n := range routed {
				routed[n].cause = id
			}
		}
	}
	return routed, nil
}

// routeIn finds the instances that a part concerns in one version. Only the newest starts instances.
func (sg *Saga) routeIn(m flow.Machine, part flow.EventPart) (v route, err error) {
	v = route{EventPart: part, machine: m, answers: m.Answers(part.Event)}
	if m == sg.newest {
		if v.start, v.starts, err = m.Starts(v.Event, v.Payload); err != nil {
			return v, fmt.Errorf("saga: key of what %q begins: %w", sg.name, err)
		}
		if v.starts {
			if err := flow.CheckKey(v.start); err != nil {
				return v, fmt.Errorf("saga: begin an instance of %q: %w", sg.name, err)
			}
		}
	}
	if v.keys, err = m.Keys(v.Event, v.Payload); err != nil {
		return v, fmt.Errorf("saga: keys of %q: %w", sg.name, err)
	}
	for _, key := range v.keys {
		if err := flow.CheckKey(key); err != nil {
			return v, fmt.Errorf("saga: an instance of %q: %w", sg.name, err)
		}
	}
	return v, nil
}

// routeFor returns the route in m, or nil if m does not read the event.
func (c *routedEvent) routeFor(m flow.Machine) *route {
	for n := range c.routes {
		if c.routes[n].machine == m {
			return &c.routes[n]
		}
	}
	return nil
}

// hasKey reports whether v routes the event to key. If v is nil, any version may.
func (c *routedEvent) hasKey(v *route, key string) bool {
	if v != nil {
		return slices.Contains(v.keys, key)
	}
	return slices.ContainsFunc(c.routes, func(v route) bool { return slices.Contains(v.keys, key) })
}

// eventPlan is one attempt at a batch of events.
type eventPlan struct {
	*txn
	events []routedEvent

	reordered   bool // events may arrive in another order than the log's
	bufferEarly bool // an early event has failed, so new runs buffer theirs
	early       earlyEvents
}

// Load implements [consumer.Plan].
func (p *eventPlan) Load(b *pgx.Batch) {
	p.txn = p.newTxn()
	var keys, starts, causes []string
	for _, c := range p.events {
		if c.cause != uuid.Nil {
			causes = append(causes, c.cause.String())
		}
		for _, v := range c.routes {
			keys = append(keys, v.keys...)
			if v.starts {
				starts = append(starts, v.start)
			}
		}
	}
	p.load(b, distinct(append(keys, starts...)), distinct(causes))
	p.early = earlyEvents{last: map[string]int64{}, used: map[string][]int64{}, activeUntil: map[string]int64{}}
	if p.reordered && len(starts) > 0 {
		p.Store.LastEarly(b, distinct(starts), p.early.last)
	}
}

func distinct(texts []string) []string {
	slices.Sort(texts)
	return slices.Compact(texts)
}

// Apply implements [consumer.Plan].
func (p *eventPlan) Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	err := p.deliverAll(ctx, tx)
	if errors.Is(err, errEarlyFailed) { // nothing is written yet, so the batch can start over
		p.bufferEarly = true
		reload := &pgx.Batch{}
		p.Load(reload)
		if err = tx.SendBatch(ctx, reload).Close(); err == nil {
			err = p.deliverAll(ctx, tx)
		}
	}
	if err != nil {
		return err
	}
	p.cfg.Probe("reacted")
	for key, positions := range p.early.used {
		p.Store.RemoveInputs(b, store.ID{Key: key}, positions)
	}
	return p.write(ctx, tx, b)
}

// deliverAll lets the instances react to the batch, in memory.
func (p *eventPlan) deliverAll(ctx context.Context, tx pgx.Tx) error {
	seen, err := p.duplicates(ctx, tx)
	if err != nil {
		return err
	}
	for i := range p.events {
		c := &p.events[i]
		if err := p.checkLateStart(ctx, tx, c, seen); err != nil {
			return err
		}
		keys, sent := p.keysWithoutRun(c, seen), len(p.sends)
		if err := p.deliver(ctx, c, seen); err != nil {
			return inputError(c.index, err)
		}
		if err := p.storeEarly(c, keys, sent); err != nil {
			return inputError(c.index, err)
		}
		if i+1 == len(p.events) || p.events[i+1].index != c.index { // all parts of a start event come first
			if err := p.deliverEarly(ctx, tx, c.index, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// deliver gives an event once to each instance that it concerns.
func (p *eventPlan) deliver(ctx context.Context, c *routedEvent, seen map[store.Delivery]bool) error {
	t := p.txn
	s := input{Input: flow.Input{Event: c.event, Stored: c.event}, index: c.index, causation: c.event.ID.String()}
	delivered := map[*instance]bool{}
	deliver := func(in *instance, v *route, s input) error {
		if delivered[in] || seen[in.ID.Delivery(c.event.ID)] {
			return nil
		}
		delivered[in] = true
		if v != nil {
			s.Event, s.Payload = v.Event, v.Payload
		}
		if o := t.origins[c.cause]; v != nil && v.Split && o.From == in.ID && t.buffers(in) {
			s.Origin = o.Origin // a later part may be an answer
		}
		return t.react(ctx, in, s)
	}
	if o, ok := t.origins[c.cause]; ok {
		if in := t.instances[o.From]; in != nil {
			if v := c.routeFor(in.machine); v != nil && v.answers || in.machine == nil {
				s := s
				s.Origin, s.ByKey = o.Origin, c.hasKey(v, in.Key)
				if err := deliver(in, v, s); err != nil {
					return err
				}
			}
		}
	}
	for n := range c.routes {
		v := &c.routes[n]
		if v.starts {
			if seen[store.ID{Key: v.start}.Delivery(c.event.ID)] {
				continue // it began a run, or was noted by one
			}
			if err := p.start(ctx, c, v, s, deliver, delivered); err != nil {
				return err
			}
		}
		for _, key := range v.keys {
			in := t.latest[key]
			if in == nil || in.machine != nil && in.machine != v.machine || p.predatesRun(c, in, seen) {
				continue
			}
			s := s
			s.ByKey = true
			if err := deliver(in, v, s); err != nil {
				return err
			}
		}
	}
	return nil
}

// predatesRun reports whether an earlier run saw or caused the event, or it precedes the run's start. Such events
// arrive after a checkpoint reset or a redelivery.
func (p *eventPlan) predatesRun(c *routedEvent, in *instance, seen map[store.Delivery]bool) bool {
	if o, ok := p.origins[c.cause]; ok && o.From.Key == in.Key && o.From.Run != in.Run {
		return true
	}
	if c.part > 0 && in.New && in.Header.StartedBy == c.event.ID { // an earlier part started it
		return false
	}
	return c.event.Position.Ordinal() <= in.Began || seen[store.ID{Key: in.Key}.Delivery(c.event.ID)]
}

// start starts a run. If a run is active, or was active at the event's position, the event goes to the last run instead.
func (p *eventPlan) start(ctx context.Context, c *routedEvent, v *route, s input, deliver func(*instance, *route, input) error, delivered map[*instance]bool) error {
	t := p.txn
	last := t.latest[v.start]
	switch {
	case last != nil && (!last.ended() || c.event.Position.Ordinal() < p.early.activeUntil[v.start]):
		own := v
		if last.machine != nil && last.machine != v.machine {
			if own = c.routeFor(last.machine); own == nil {
				return nil // its version does not read it
			}
		}
		return deliver(last, own, s)
	case s.Event.Position.Ordinal() <= t.Cleaned:
		t.counts[Ignored]++
		return nil
	}
	s.Event, s.Payload = v.Event, v.Payload
	if err := t.startRun(ctx, v.machine, v.start, s); err != nil {
		return err
	}
	delivered[t.latest[v.start]] = true
	p.early.started = append(p.early.started, t.latest[v.start])
	return nil
}

// duplicates finds the events that instances have already processed. Only those up to an instance's position can be.
func (p *eventPlan) duplicates(ctx context.Context, tx pgx.Tx) (map[store.Delivery]bool, error) {
	t := p.txn
	var suspects []store.Delivery
	suspect := func(in *instance, e *eventstore.RecordedEvent) {
		if in != nil && e.Position.Ordinal() <= in.Position {
			suspects = append(suspects, in.ID.Delivery(e.ID))
		}
	}
	for _, c := range p.events {
		if o, ok := t.origins[c.cause]; ok {
			suspect(t.instances[o.From], c.event)
		}
		for _, v := range c.routes {
			if last := t.latest[v.start]; v.starts && last != nil && c.event.Position.Ordinal() <= last.Position {
				suspects = append(suspects, last.ID.Delivery(c.event.ID), store.ID{Key: v.start}.Delivery(c.event.ID))
			}
			for _, key := range v.keys {
				if last := t.latest[key]; last != nil && c.event.Position.Ordinal() <= last.Position {
					suspects = append(suspects, last.ID.Delivery(c.event.ID), store.ID{Key: key}.Delivery(c.event.ID))
				}
			}
		}
	}
	return t.Store.Delivered(ctx, tx, suspects)
}
