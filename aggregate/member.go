package aggregate

import (
	"cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
)

// Member is one aggregate in a unit of work. Get one from [Repository.In]. Like its [Work], it is not safe for
// concurrent use, and is valid only until the function passed to [Transact] returns.
//
// After a method has failed with a store error, the unit of work cannot succeed. Transact retries or returns that
// error, even if the function ignores it.
type Member[S, E any] struct{ ref memberRef }

// memberRef has a member, or the reason why there is none. Its methods check that the member may be used.
type memberRef struct {
	work *Work
	m    *member
	err  error
}

// In returns an aggregate as a member of the unit of work w. Calling it again with the same ID returns the same member.
// The aggregate is loaded on first use; [Repository.Preload] loads several at once.
//
// The member's methods return [ErrMisuse] if w has ended or uses a different store than r. They also do if w already
// uses the aggregate through another repository, because the two could not see each other's decisions.
func (r *Repository[S, E]) In(w *Work, id string) Member[S, E] { return Member[S, E]{r.core.in(w, id)} }

func (r *repository) in(w *Work, id string) memberRef {
	stream := r.typ.stream(id).InTenant(w.tenant)
	if w.ended.Load() {
		return memberRef{work: w, err: misuse("%s was requested after the unit of work ended: use a Work only inside the function passed to Transact", stream)}
	}
	if w.store != r.store {
		return memberRef{work: w, err: w.fail(misuse("%s belongs to another store: use one store for the whole unit of work", stream))}
	}
	if m, found := w.members[stream]; found {
		if m.repository != r {
			return memberRef{work: w, err: w.fail(misuse("%s is used through two repositories: use one repository per aggregate", stream))}
		}
		return memberRef{work: w, m: m}
	}
	m := &member{repository: r, work: w, id: stream}
	if w.firstUsed == "" {
		w.firstUsed = stream.ID
	}
	w.members[stream] = m
	w.order = append(w.order, m)
	return memberRef{work: w, m: m}
}

// State returns the aggregate's state, including the events decided so far in this unit of work. It loads the aggregate
// if necessary. An aggregate without events has the zero state; see [Member.Version].
func (m Member[S, E]) State() (S, error) {
	state, err := m.ref.state()
	return unbox[S](state), err
}

func (m memberRef) state() (stateBox, error) {
	if err := m.ready(true); err != nil {
		return stateBox{}, err
	}
	m.m.stateObserved = true
	return m.m.lendState()
}

// Version returns the aggregate's version, including the events decided so far in this unit of work. It loads the
// aggregate if necessary. Version 0 means that the aggregate does not exist.
func (m Member[S, E]) Version() (eventstore.Version, error) { return m.ref.version() }

func (m memberRef) version() (eventstore.Version, error) {
	if err := m.ready(true); err != nil {
		return 0, err
	}
	m.m.stateObserved = true
	m.m.versionAsked = true
	noteVersionChecked(m.m.work.ctx)
	return m.m.version(), nil
}

// Decide calls decide with the aggregate's state and adds the returned events to the unit of work. Later decisions see
// these events, and [Transact] stores them at the end. If decide returns an error, Decide returns it unchanged and adds
// no events; the unit of work may continue.
func (m Member[S, E]) Decide(decide func(S) ([]E, error)) error {
	return m.ref.decide(func(state stateBox) ([]any, error) { return decideOn(state, decide) })
}

func (m memberRef) decide(decide decider) error {
	if err := m.ready(true); err != nil {
		return err
	}
	return m.m.decide(decide)
}

// Append adds events that need no decision. It returns no error: if the aggregate is closed or cannot be loaded, the unit
// of work ends with that error, and stores nothing. It panics if the unit of work has ended.
func (m Member[S, E]) Append(events ...E) {
	untyped := make([]any, len(events))
	for i, event := range events {
		untyped[i] = event
	}
	m.ref.append(untyped)
}

func (m memberRef) append(events []any) {
	err := m.ready(true)
	if m.work == nil || m.work.ended.Load() { // nothing else would report that the events are lost
		panic(err.Error())
	}
	if err == nil && len(events) > 0 {
		if err = m.m.checkOpen(); err == nil {
			err = m.m.add(events)
		}
	}
	m.work.refused = cmp.Or(m.work.refused, err)
}

// Create is like Decide for an aggregate that must not exist yet. It does not load the aggregate. Instead, the append
// checks that the stream is empty, and Transact returns an [*ExistsError] without retrying if it is not.
//
// If the unit of work already knows that the aggregate has events, Create itself returns that error, and the unit of
// work may continue.
func (m Member[S, E]) Create(decide func(S) ([]E, error)) error {
	return m.ref.create(func(state stateBox) ([]any, error) { return decideOn(state, decide) })
}

func (m memberRef) create(decide decider) error {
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
func (m memberRef) ready(load bool) error {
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
	m.m.noteFold()
	if load {
		return m.m.load()
	}
	return nil
}
