package aggregate

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
)

// memory lets one decision take states from the process's memory instead of the store.
type memory struct {
	chains  *chain.Table
	earlier map[eventstore.StreamID]*member // of the previous decision of the attempt
	queued  []queueKey                      // the queues that the command holds
	// confirming is set if the decision may be the command's answer. Every state must then have been read by the command.
	confirming bool
}

// origin says where a loaded state came from. It is zero for one that the command has read from the store.
type origin struct {
	recalled bool           // the state is from memory, and may not be the stored one
	after    *pendingAppend // the append that leaves the state, if it came from a tip
	guessed  bool           // the state only serves to learn the command's streams
}

// recall is [repository.findInMemory] for a state that w will use. It counts as a load.
func (r *repository) recall(w *Work, stream eventstore.StreamID) (state loaded, ok bool) {
	if state, ok = r.findInMemory(w, stream); ok {
		state, _ = r.observeLoad(w.ctx, stream, true, func(context.Context) (loaded, error) { return state, nil })
	}
	return state, ok
}

// findInMemory returns the stream's state if w can have it without a read. In order of preference, that is the state after
// the last uncommitted append, the one that the previous decision has read, or a cached one.
func (r *repository) findInMemory(w *Work, stream eventstore.StreamID) (state loaded, ok bool) {
	from := w.memory
	if from == nil || !r.useQueues || r.copier == nil || len(w.conditions) > 0 {
		return state, false
	}
	erasures, err := r.countErasures(w.ctx, stream)
	generation, eventsOnly := r.generations.begin(stream)
	if err != nil || eventsOnly {
		return state, false
	}
	isCurrent := func(m *member) bool {
		return m.repository == r && m.base.erasures == erasures && (m.base.version == 0 || m.base.generation == generation)
	}
	tip := from.chains.Last(stream)
	cached, isCached := r.cache.get(stream)
	earlier := from.earlier[stream]
	contested := from.chains.Contested(stream)
	guess := contested && !slices.Contains(from.queued, queueKey{r.store, stream}) // the other process has its turn first

	switch {
	case tip != nil && !from.confirming:
		last, ok := tip.State.(*tipState)
		if !ok || !isCurrent(&last.member) {
			return state, false
		}
		state, err = last.member.stagedState()
		state.checkable = state.checkable || len(last.member.pending) > 0
		r.refreshSnapshotInfo(stream, &state.stateInfo)
		state.origin = origin{recalled: true, after: last.append, guessed: guess}
	case earlier != nil && earlier.reusable() && isCurrent(earlier) && cached.version <= earlier.base.version && (from.confirming || !contested):
		state, err = earlier.baseAgain()
	case isCached && cached.erasures == erasures && !from.confirming &&
		(guess || cached.checkable && (!contested && r.misses.rare() || contested && from.chains.Current(stream))):
		state, err = cached.restore()
		state.origin = origin{recalled: true, guessed: guess}
	default:
		return state, false
	}
	if err != nil {
		return state, false
	}
	state.generation = generation
	state.cached = true
	return state, true
}

// restore returns a state that the caller owns.
func (p resumePoint) restore() (loaded, error) {
	state, err := p.state.restore()
	return loaded{state: state, stateInfo: p.stateInfo, resumePoint: &p}, err
}

// reusable reports whether a later decision of the command can start from the state that m has read.
func (m *member) reusable() bool { return m.canMerge && !m.base.recalled && !m.outdated }

// baseAgain returns a new copy of the state that m has loaded.
func (m *member) baseAgain() (state loaded, err error) {
	if m.base.version > 0 {
		state, err = m.resumePoint.restore()
	}
	state.stateInfo = m.base.stateInfo
	state.closed = m.base.closed
	return state, err
}

// noteRead learns from a read whether other processes write the streams that this one has written last.
func (r *repository) noteRead(from *memory, stream eventstore.StreamID, state loaded) {
	if from == nil {
		return
	}
	if !state.fromCheckable {
		r.noteLoneRead(from.chains, stream, state)
		return
	}
	if state.folded == 0 {
		r.misses.add(false)
		return
	}
	if from.chains.Last(stream) != nil {
		return // the new events may be this process's own
	}
	if cached, _ := r.cache.get(stream); cached.checkable {
		return // they are
	}
	if from.chains.Contested(stream) {
		from.chains.Contest(stream)
	} else {
		r.misses.add(true)
	}
}

// distrust makes the next command read the member's stream.
func (m *member) distrust() {
	if m.base.recalled && m.base.after == nil {
		m.repository.misses.add(true)
	}
	m.repository.cache.distrust(m.id)
}

// missRate is a moving average of the share of cached states that another writer had made stale. A decision on such a
// state wastes its append, and those of all commands that follow it on any of its streams.
type missRate struct{ rate atomic.Int64 }

func (r *missRate) rare() bool { return r.rate.Load() < fullRate/64 }

func (r *missRate) add(missed bool) {
	rate := r.rate.Load()
	next := rate - rate/128
	if missed {
		next += fullRate / 128
	}
	if next != rate {
		r.rate.CompareAndSwap(rate, next) // a lost update is harmless
	}
}

// chainable reports whether a later command could continue from the member's state.
func (m *member) chainable() bool {
	return m.repository.useQueues && m.repository.copier != nil && (m.canMerge || m.base.version == 0)
}

// markOutdated reports whether the member's state is known to be behind. waited is set if the command has waited in the
// stream's queue since the load.
func (m *member) markOutdated(waited bool) bool {
	cached, _ := m.repository.cache.get(m.id)
	behind := cached.version > m.base.version || waited && m.base.after == nil
	m.outdated = m.base.guessed || behind && !m.creating
	return m.outdated
}

// touched yields the members that were loaded or created.
func (w *Work) touched() iter.Seq[*member] {
	return func(yield func(*member) bool) {
		for _, m := range w.order {
			if m.hasBase && !yield(m) {
				return
			}
		}
	}
}

// recalled reports whether the decision rests on a state from memory.
func (w *Work) recalled() bool {
	return slices.ContainsFunc(w.order, func(m *member) bool { return m.base.recalled })
}

// chainable reports whether later commands can build on the decision. A boundary does not see uncommitted events.
func (w *Work) chainable() bool {
	for m := range w.touched() {
		if !m.chainable() {
			return false
		}
	}
	return len(w.conditions) == 0
}

// markOutdated reports whether any state of the decision is known to be behind. waited has the queues in which the
// command has waited since.
func (w *Work) markOutdated(waited []queueKey) (outdated bool) {
	for m := range w.touched() {
		if m.markOutdated(slices.Contains(waited, queueKey{w.store, m.id})) {
			outdated = true
		}
	}
	return outdated
}

// earlierAppends returns the appends whose tips the decision has seen.
func (w *Work) earlierAppends() (appends []*pendingAppend) {
	for _, m := range w.order {
		if after := m.base.after; after != nil {
			appends = append(appends, after)
		}
	}
	return appends
}
