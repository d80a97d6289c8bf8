package aggregate

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
)

// Member is one aggregate in a unit of work. Get one from [Repository.In]. Like its [Work], it is not safe for
// concurrent use, and is valid only until the function passed to [Transact] returns.
//
// After a method has failed with a store error, the unit of work cannot succeed. Transact retries or returns that
// error, even if the function ignores it.
type Member[S, E any] struct {
	m   *typedMember[S, E]
	err error
}

// In returns an aggregate as a member of the unit of work w. Calling it again with the same ID returns the same member.
// The aggregate is loaded on first use; [Repository.Preload] loads several at once.
//
// The member's methods return [ErrMisuse] if w has ended or uses a different store than r. They also do if w already
// uses the aggregate through another repository, because the two could not see each other's decisions.
func (r *Repository[S, E]) In(w *Work, id string) Member[S, E] {
	stream := r.typ.Stream(id).InTenant(w.tenant)
	if w.ended.Load() {
		return Member[S, E]{err: misuse("%s was requested after the unit of work ended: use a Work only inside the function passed to Transact", stream)}
	}
	if w.store != r.store { // NewRepository has checked that r.store is comparable
		return Member[S, E]{err: w.fail(misuse("%s belongs to another store: use one store for the whole unit of work", stream))}
	}
	if known, found := w.members[stream]; found {
		m, ok := known.(*typedMember[S, E])
		if !ok || m.repository != r {
			return Member[S, E]{err: w.fail(misuse("%s is used through two repositories: use one repository per aggregate", stream))}
		}
		return Member[S, E]{m: m}
	}
	m := &typedMember[S, E]{repository: r, work: w, id: stream}
	if w.firstUsed == "" {
		w.firstUsed = stream.ID
	}
	w.members[stream] = m
	w.order = append(w.order, m)
	return Member[S, E]{m: m}
}

// State returns the aggregate's state, including the events decided so far in this unit of work. It loads the aggregate
// if necessary. An aggregate without events has the zero state; see [Member.Version].
//
// Do not modify maps or slices of the state, because later decisions share them.
func (m Member[S, E]) State() (S, error) {
	if err := m.ready(true); err != nil {
		var none S
		return none, err
	}
	m.m.stateObserved = true
	return m.m.state, nil
}

// Version returns the aggregate's version, including the events decided so far in this unit of work. It loads the
// aggregate if necessary. Version 0 means that the aggregate does not exist.
func (m Member[S, E]) Version() (eventstore.Version, error) {
	if err := m.ready(true); err != nil {
		return 0, err
	}
	m.m.stateObserved = true
	return m.m.version(), nil
}

// Decide calls decide with the aggregate's state and adds the returned events to the unit of work. Later decisions see
// these events, and [Transact] stores them at the end. If decide returns an error, Decide returns it unchanged and adds
// no events; the unit of work may continue.
func (m Member[S, E]) Decide(decide func(S) ([]E, error)) error {
	if err := m.ready(true); err != nil {
		return err
	}
	return m.m.decide(decide)
}

// Create is like Decide for an aggregate that must not exist yet. It does not load the aggregate. Instead, the append
// checks that the stream is empty, and Transact returns an [*ExistsError] without retrying if it is not.
//
// If the unit of work already knows that the aggregate has events, Create itself returns that error, and the unit of
// work may continue.
func (m Member[S, E]) Create(decide func(S) ([]E, error)) error {
	if err := m.ready(false); err != nil {
		return err
	}
	if v := m.m.version(); v > 0 {
		m.m.stateObserved = true
		return &ExistsError{Stream: tenancy.Short(m.m.work.tenant, m.m.id), Version: v}
	}
	if !m.m.hasBase { // on error the count stays 0, and a state with a stale count is never reused
		m.m.base.erasures, _ = m.m.repository.countErasures(m.m.work.ctx, m.m.id)
	}
	m.m.hasBase, m.m.creating = true, true
	return m.m.decide(decide)
}

// ready returns an error if the member cannot be used. If load is true, it also loads the aggregate.
func (m Member[S, E]) ready(load bool) error {
	switch {
	case m.err != nil:
		return m.err
	case m.m == nil:
		return misuse("the Member is a zero value: get one from Repository.In")
	case m.m.work.ended.Load():
		return misuse("%s was used after the unit of work ended: use a Member only inside the function passed to Transact", m.m.id)
	case m.m.work.failed != nil:
		return m.m.work.failed
	}
	if load {
		return m.m.load()
	}
	return nil
}

// typedMember implements [Member]. It holds the pending events for one attempt only, so a later command never sees the
// events of a failed attempt.
type typedMember[S, E any] struct {
	repository    *Repository[S, E]
	work          *Work
	id            eventstore.StreamID
	hasBase       bool      // base and state are set
	creating      bool      // Create was called
	stateObserved bool      // the caller may depend on the state in a way that [Unaffected] does not cover
	base          loaded[S] // as loaded; decisions share its maps and slices
	state         S         // includes the pending events
	pending       []eventstore.EventData
	closes        bool           // the last pending event closes the stream
	periodStart   int            // see [eventstore.Write.PeriodStart]
	resumePoint   resumePoint[S] // an immutable copy of base; valid if canMerge
	canMerge      bool
	outdated      bool // base is known to be behind the stream
}

// load loads the aggregate on first use. On a retry it reads only the events that the previous attempt did not see.
func (m *typedMember[S, E]) load() error {
	if m.hasBase {
		return nil
	}
	w := m.work
	base, err := m.repository.loadMember(w.ctx, w, m.id)
	if err != nil {
		return w.fail(wrapStoreError(w.operation, err))
	}
	m.setBase(base)
	return nil
}

func (r *Repository[S, E]) loadMember(ctx context.Context, w *Work, stream eventstore.StreamID) (loaded[S], error) {
	if version, ok := w.pinned[stream]; ok {
		return r.loadAt(ctx, stream, version)
	} else if w.pinned != nil {
		return loaded[S]{}, errOtherStream
	}
	if m, ok := w.previous.(*typedMember[S, E]); ok && m.repository == r && m.id == stream {
		return m.stagedState()
	}
	if state, ok := w.preloaded[preloadKey{r, stream}].(loaded[S]); ok {
		return state, nil
	}
	if state, ok := r.recall(w, stream); ok {
		return state, nil
	}
	if point, ok := w.resumePoints[stream].(resumePoint[S]); ok {
		return r.loadFrom(ctx, stream, point)
	}
	state, err := r.load(ctx, stream)
	r.noteRead(w.memory, stream, state)
	return state, err
}

// setBase makes base the member's state. It copies the state first, before a decision can modify it.
func (m *typedMember[S, E]) setBase(base loaded[S]) {
	m.resumePoint, m.canMerge = m.repository.newResumePoint(base)
	if m.canMerge && !base.recalled {
		m.work.resumePoints[m.id] = m.resumePoint
	} else {
		delete(m.work.resumePoints, m.id)
	}
	m.canMerge = m.canMerge || base.version == 0 // an empty stream has the zero state, which needs no copy
	m.base, m.state, m.hasBase = base, base.state, true
}

func (m *typedMember[S, E]) decide(decide func(S) ([]E, error)) error {
	if m.base.closed || m.closes {
		m.stateObserved = true
		return &eventstore.ClosedError{Stream: m.id}
	}
	events, err := decide(m.state)
	if err != nil || len(events) == 0 {
		m.stateObserved = true // the caller may act on this result, which depends on the state
		return err
	}
	typ := m.repository.typ
	stored := make([]eventstore.EventData, len(events))
	decoded := make([]E, len(events))
	for i, event := range events {
		stored[i], decoded[i], err = typ.encode(m.id, m.version()+eventstore.Version(i)+1, event)
		if err != nil {
			// This is not a refusal. The unit of work cannot continue without an event that it decided.
			return m.work.fail(&storeError{m.work.operation, fmt.Errorf("event %d of %s: %w", i+1, m.id, err)})
		}
	}
	if err := m.applyDecided(stored, decoded); err != nil {
		return err
	}
	m.pending = append(m.pending, stored...)
	return nil
}

func (m *typedMember[S, E]) version() eventstore.Version {
	return m.base.version + eventstore.Version(len(m.pending))
}

func (m *typedMember[S, E]) created() bool { return m.creating }

func (m *typedMember[S, E]) queueKey() (queueKey, bool) {
	return queueKey{m.repository.store, m.id}, m.repository.useQueues
}

func (m *typedMember[S, E]) refusals() []Refusal { return m.repository.typ.refusals }

func (m *typedMember[S, E]) isTouched() bool { return m.hasBase }

func (m *typedMember[S, E]) write() (eventstore.Write, bool) {
	write := eventstore.To(m.id, eventstore.Exactly(m.base.version), m.pending...)
	write.NewIDs, write.Closes, write.PeriodStart = true, m.closes, m.periodStart
	if key := m.repository.typ.partitionKey; key != nil {
		write.PartitionKey = key(tenancy.Trim(m.work.tenant, m.id.ID))
	}
	return write, m.hasBase
}

func (m *typedMember[S, E]) committed(ctx context.Context) {
	if m.base.recalled && m.base.after == nil {
		m.repository.misses.add(false)
	}
	if len(m.pending) > 0 {
		// Cache first: the background save records the snapshot in the cached entry.
		m.cacheCommitted()
		m.repository.takeSnapshot(ctx, m.id, m.base, m.pending, m.committedState)
	}
}

// committedState returns the state to store in a snapshot. It folds the pending events into a fresh copy where
// possible, because a decision may have modified the maps of m.state.
func (m *typedMember[S, E]) committedState() (state S, err error) {
	r := m.repository
	switch {
	case r.copier != nil && r.copier.plain, !m.canMerge && m.base.version > 0:
		return m.state, nil
	case m.base.version > 0:
		if state, err = m.resumePoint.state.restore(); err != nil {
			return state, err
		}
	}
	return m.foldPending(state)
}

// foldPending folds the stored form of the pending events into state.
func (m *typedMember[S, E]) foldPending(state S) (S, error) {
	r := m.repository
	for i := range m.pending {
		event, err := r.typ.decode(eventstore.RecordedEvent{EventData: m.pending[i], Stream: m.id, Version: m.base.version + eventstore.Version(i) + 1})
		if err != nil {
			return state, err
		}
		state = r.typ.evolve(state, event)
	}
	return state, nil
}
