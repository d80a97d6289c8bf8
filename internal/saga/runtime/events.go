package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// eventApplier consumes the events of a saga or reactor.
type eventApplier struct{ sg *Saga }

// Relaxed implements [consumer.Applier]. Commits must be durable, because commands have effects outside the database.
func (eventApplier) Relaxed() bool { return false }

// Plan implements [consumer.Applier]. It finds the instances that each event concerns.
func (a eventApplier) Plan(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	if a.sg.reactor != nil {
		return a.sg.planReactor(ctx, events)
	}
	p := &eventPlan{txn: a.sg.newTxn(), events: make([]routedEvent, 0, len(events))}
	for i := range events {
		err := a.sg.safely(func() error {
			parts, err := a.sg.route(&events[i], i)
			p.events, p.last = append(p.events, parts...), events[i].Position.Ordinal()
			return err
		})
		if err != nil {
			return nil, inputError(i, err)
		}
	}
	p.findStreamKeys(ctx)
	return p, nil
}

// routedEvent is an event, or one part of a split event, with its route in each version that reads it.
type routedEvent struct {
	event  *eventstore.RecordedEvent // as stored
	index  int                       // the event's index in the batch
	part   int                       // the part's index in a split event
	cause  uuid.UUID                 // the command that caused the event, if the event may answer it
	routes []route
}

// route lists the instances that an event concerns in one version.
type route struct {
	flow.EventPart
	machine  flow.Machine
	starts   bool     // the event is a start event
	startKey string   // the key of the instance that it starts
	keys     []string // the keys that it is routed to
	answers  bool     // it may answer a command

	lacksTarget bool     // see [flow.TargetChecker]
	streamKeys  []string // for a watched event, the keys of the instances that its stream may have started
}

// route computes an event's route in each version that reads it, and returns the event's parts in order.
func (sg *Saga) route(e *eventstore.RecordedEvent, index int) ([]routedEvent, error) {
	if skip, err := sg.skips(e); skip || err != nil {
		return nil, err
	}
	routed := []routedEvent{{event: e, index: index}}
	read, answers := false, false
	for _, m := range sg.machines {
		parts, err := flow.Expand(m, e)
		if err != nil {
			return nil, err
		}
		for _, part := range parts {
			rt, err := sg.routeIn(m, part)
			if err != nil {
				return nil, err
			}
			for len(routed) <= part.Index {
				routed = append(routed, routedEvent{event: e, index: index, part: len(routed)})
			}
			routed[part.Index].routes = append(routed[part.Index].routes, rt)
			read, answers = true, answers || rt.answers
		}
	}
	if answers || !read { // an event that no local version reads may be an answer in a version that this process lacks
		if id, err := uuid.Parse(e.Metadata.CausationID); err == nil {
			for n := range routed {
				routed[n].cause = id
			}
		}
	}
	return routed, nil
}

// routeIn finds the instances that a part concerns in one version. Only the newest starts instances.
func (sg *Saga) routeIn(m flow.Machine, part flow.EventPart) (rt route, err error) {
	rt = route{EventPart: part, machine: m, answers: m.Answers(part.Event)}
	tenant := tenancy.Of(&part.Event.EventData)
	if m == sg.newest {
		if rt.startKey, rt.starts, err = m.Starts(rt.Event, rt.Payload); err != nil {
			return rt, fmt.Errorf("saga: get the start key of %q: %w", sg.name, err)
		}
		if rt.starts {
			rt.startKey = tenancy.Prefix(tenant, rt.startKey)
		} else if checker, ok := m.(flow.TargetChecker); ok {
			rt.lacksTarget = checker.LacksTarget(rt.Event, rt.Payload)
		}
	}
	if rt.keys, err = m.Keys(rt.Event, rt.Payload); err != nil {
		return rt, fmt.Errorf("saga: get the event keys of %q: %w", sg.name, err)
	}
	for n, key := range rt.keys {
		rt.keys[n] = tenancy.Prefix(tenant, key)
	}
	return rt, nil
}

// routeFor returns the route in m, or nil if m does not read the event.
func (routed *routedEvent) routeFor(m flow.Machine) *route {
	for n := range routed.routes {
		if routed.routes[n].machine == m {
			return &routed.routes[n]
		}
	}
	return nil
}

// hasKey reports whether the route leads to key. If the route is nil, it reports whether that of any version does.
func (routed *routedEvent) hasKey(rt *route, key string) bool {
	if rt != nil {
		return slices.Contains(rt.keys, key)
	}
	return slices.ContainsFunc(routed.routes, func(rt route) bool { return slices.Contains(rt.keys, key) })
}

// eventPlan is one attempt to apply a batch of events.
type eventPlan struct {
	*txn
	events []routedEvent
	last   int64 // the position of the batch's last event

	reordered   bool // events may arrive out of log order
	bufferEarly bool // an early event failed, so new runs buffer their early events
	early       earlyEvents
	ended       <-chan struct{} // see [consumer.Sole]
	unmatched   []unmatchedEvent
	executed    map[store.Delivery]bool // see findExecuted
}

func (p *eventPlan) OwnsTransaction(ended <-chan struct{}) { p.ended = ended }

func (p *eventPlan) Load(b *pgx.Batch) {
	p.txn = p.newTxn()
	p.unmatched = nil
	var keys, starts, causes []string
	for _, routed := range p.events {
		p.Cover(routed.event.Position.Ordinal())
		if routed.cause != uuid.Nil {
			causes = append(causes, routed.cause.String())
		}
		for _, rt := range routed.routes {
			keys = append(keys, rt.keys...)
			keys = append(keys, rt.streamKeys...)
			if rt.starts {
				starts = append(starts, rt.startKey)
			}
		}
	}
	p.loadGone(b, len(p.events), func(n int) string { return p.events[n].event.Metadata.Tenant })
	p.load(b, distinct(append(keys, starts...)), distinct(causes))
	p.early = newEarlyEvents()
	if (p.reordered || p.answersMayPrecede()) && len(starts) > 0 {
		p.Store.LastEarly(b, distinct(starts), p.early.last)
	}
}

func newEarlyEvents() earlyEvents {
	return earlyEvents{last: map[string]int64{}, added: map[string][]store.Input{}, used: map[string][]int64{}, activeUntil: map[string]int64{}}
}

func distinct(texts []string) []string {
	slices.Sort(texts)
	return slices.Compact(texts)
}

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
	if !p.reordered { // otherwise earlier events may be waiting, which a local step must not overtake
		if err := p.runLocalSteps(ctx, tx, b, p.last, p.ended); err != nil {
			return err
		}
	}
	p.cfg.Probe("reacted")
	p.saveEarly(b)
	return p.write(ctx, tx, b)
}

// deliverAll lets the instances react to the batch, in memory.
func (p *eventPlan) deliverAll(ctx context.Context, tx pgx.Tx) error {
	seen, err := p.duplicates(ctx, tx)
	if err != nil {
		return err
	}
	if err := p.readOverdue(ctx, tx); err != nil {
		return err
	}
	events := p.admitted()
	if err := p.findExecuted(ctx, tx, events); err != nil {
		return err
	}
	for i := range events {
		routed := &events[i]
		if err := p.checkLateStart(ctx, tx, routed, seen); err != nil {
			return err
		}
		if err := p.deliverOvertaken(ctx, tx, routed, seen); err != nil {
			return err
		}
		keys, sent := p.keysWithoutRun(routed, seen), len(p.sends)
		if err := p.deliver(ctx, routed, seen); err != nil {
			return inputError(routed.index, err)
		}
		if err := p.storeEarly(routed, keys, sent); err != nil {
			return inputError(routed.index, err)
		}
		if i+1 == len(events) || events[i+1].index != routed.index { // deliver all parts of a start event first
			if err := p.deliverEarly(ctx, tx, routed.index, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// deliver delivers an event once to each instance that it concerns.
func (p *eventPlan) deliver(ctx context.Context, routed *routedEvent, seen map[store.Delivery]bool) error {
	in := input{Input: flow.Input{Event: routed.event, Stored: routed.event}, index: routed.index, causation: routed.event.ID.String()}
	delivered := map[*instance]bool{}
	deliver := func(inst *instance, rt *route, in input) error {
		if delivered[inst] || seen[inst.ID.Delivery(routed.event.ID)] {
			return nil
		}
		delivered[inst] = true
		if rt != nil {
			in.Event, in.Payload = rt.Event, rt.Payload
		}
		if o := p.origins[routed.cause]; rt != nil && rt.Split && o.From == inst.ID && p.mustBuffer(inst) {
			in.Origin = o.Origin // a later part may be an answer
		}
		return p.react(ctx, inst, in)
	}
	if o, ok := p.origins[routed.cause]; ok {
		if inst := p.instances[o.From]; inst != nil {
			if rt := routed.routeFor(inst.machine); rt != nil && rt.answers || inst.machine == nil {
				in := in
				in.Origin, in.ByKey = o.Origin, routed.hasKey(rt, inst.Key)
				if err := deliver(inst, rt, in); err != nil {
					return err
				}
			}
		}
	}
	for n := range routed.routes {
		rt := &routed.routes[n]
		if rt.lacksTarget && !p.IsCleaned(routed.event.Position.Ordinal()) {
			p.held = append(p.held, heldStart(rt.EventPart, flow.TargetMissing, ""))
		}
		if rt.starts {
			if seen[store.ID{Key: rt.startKey}.Delivery(routed.event.ID)] {
				continue // a duplicate: it already started a run, or a run recorded it
			}
			if err := p.start(ctx, routed, rt, in, deliver, delivered); err != nil {
				return err
			}
		}
		for _, key := range rt.keys {
			inst := p.latest[key]
			if inst == nil {
				p.noteMissingInstance(routed, rt, key)
				continue
			}
			if p.predatesRun(routed, inst, seen) {
				continue
			}
			if inst.machine != nil && inst.machine != rt.machine {
				p.holdUnreadCancel(routed, rt, inst)
				continue
			}
			in := in
			in.ByKey = true
			if err := deliver(inst, rt, in); err != nil {
				return err
			}
		}
		if err := p.deliverUnmatched(routed, rt, seen, func(inst *instance) error { return deliver(inst, rt, in) }); err != nil {
			return err
		}
	}
	return nil
}

// predatesRun reports whether an event belongs to the time before a run: an earlier run saw or caused it, or it
// precedes the run's start event. Such events arrive after a checkpoint reset or a redelivery.
func (p *eventPlan) predatesRun(routed *routedEvent, inst *instance, seen map[store.Delivery]bool) bool {
	if o, ok := p.origins[routed.cause]; ok && o.From.Key == inst.Key && o.From.Run != inst.Run {
		return true
	}
	if routed.part > 0 && inst.New && inst.Header.StartedBy == routed.event.ID { // an earlier part of this event started the run
		return false
	}
	return routed.event.Position.Ordinal() <= inst.Began || seen[store.ID{Key: inst.Key}.Delivery(routed.event.ID)]
}

// start starts a run. If a run is active, or was active at the event's position, the event goes to the last run instead.
func (p *eventPlan) start(ctx context.Context, routed *routedEvent, rt *route, in input, deliver func(*instance, *route, input) error, delivered map[*instance]bool) error {
	if p.IsCleaned(routed.event.Position.Ordinal()) {
		return nil
	}
	last := p.latest[rt.startKey]
	if last != nil && p.executed[last.Delivery(routed.event.ID)] {
		p.freeKey(last)
	}
	if last != nil && (!last.freesKey() || routed.event.Position.Ordinal() < p.early.activeUntil[rt.startKey]) {
		own := rt
		if last.machine != nil {
			own = routed.routeFor(last.machine)
		}
		if own == nil && !p.mustBuffer(last) {
			return p.ignoreUnread(last, in)
		}
		in.ByKey = own != nil && routed.hasKey(own, last.Key)
		return deliver(last, own, in)
	}
	in.Event, in.Payload = rt.Event, rt.Payload
	if err := p.startRun(ctx, rt.machine, rt.startKey, in); err != nil {
		return err
	}
	delivered[p.latest[rt.startKey]] = true
	p.early.started = append(p.early.started, startedRun{p.latest[rt.startKey], last == nil})
	return nil
}

// duplicates finds the events that instances have already processed. Only an event at or before an instance's position
// can be a duplicate.
func (p *eventPlan) duplicates(ctx context.Context, tx pgx.Tx) (map[store.Delivery]bool, error) {
	var suspects []store.Delivery
	suspect := func(inst *instance, e *eventstore.RecordedEvent) {
		if inst != nil && e.Position.Ordinal() <= inst.Position {
			suspects = append(suspects, inst.ID.Delivery(e.ID))
		}
	}
	for _, routed := range p.events {
		if o, ok := p.origins[routed.cause]; ok {
			suspect(p.instances[o.From], routed.event)
		}
		for _, rt := range routed.routes {
			if last := p.latest[rt.startKey]; rt.starts && last != nil && routed.event.Position.Ordinal() <= last.Position {
				suspects = append(suspects, last.ID.Delivery(routed.event.ID), store.ID{Key: rt.startKey}.Delivery(routed.event.ID))
			}
			for _, key := range slices.Concat(rt.keys, rt.streamKeys) {
				if last := p.latest[key]; last != nil && routed.event.Position.Ordinal() <= last.Position {
					suspects = append(suspects, last.ID.Delivery(routed.event.ID), store.ID{Key: key}.Delivery(routed.event.ID))
				}
			}
		}
	}
	return p.Store.Delivered(ctx, tx, suspects)
}
