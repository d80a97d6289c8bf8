package aggregate

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
)

// A lone command has no others to share a commit with. It still uses a group commit while no other process writes its
// streams, because the next command can then decide on the cached states without a read.

// savesNextRead reports whether a group commit of the decision is likely to save a later command a read.
func (w *Work) savesNextRead() bool {
	for m := range w.touched() {
		if len(m.pending) > 0 && m.base.endsWithOwnAppend() && m.repository.misses.rare() && !m.isLarge() {
			return w.fitsGroup()
		}
	}
	return false
}

func (s stateInfo) endsWithOwnAppend() bool { return s.written > 0 && s.written == s.version }

// fitsGroup returns false if it is known that no group commit can store the decision.
func (w *Work) fitsGroup() bool {
	for m := range w.touched() {
		if m.closes || m.periodStart > 0 {
			return false
		}
	}
	return w.chainable()
}

// noteLoneRead is [repository.noteRead] for a state that no group commit has stored. Without it, a repository whose lone
// commands have stopped using groups would never start again.
func (r *repository) noteLoneRead(chains *chain.Table, stream eventstore.StreamID, state loaded) {
	if state.written == 0 || chains.Busy() || chains.Contested(stream) || chains.Last(stream) != nil {
		return
	}
	if state.endsWithOwnAppend() {
		r.misses.add(false)
	} else if cached, _ := r.cache.get(stream); state.folded > 0 && cached.written < state.version {
		r.misses.add(true)
	}
}

// verify reads the streams whose states the decision took from the cache, and reports whether all are unchanged. The
// decision then counts as made on states that were read. verify ignores errors, because the next load reports them.
func (w *Work) verify(ctx context.Context, chains *chain.Table) bool {
	if w.preloaded != nil || len(w.earlierAppends()) > 0 { // the reads of a new decision share round trips and see later appends
		return false
	}
	for m := range w.touched() {
		if !m.base.recalled {
			continue
		}
		if m.base.guessed {
			return false
		}
		stored, err := m.repository.read(ctx, m.id)
		if err != nil {
			return false
		}
		m.repository.noteRead(&memory{chains: chains}, m.id, stored)
		if stored.closed || !stored.isSameAs(m.base.stateInfo) {
			return false
		}
		m.base.origin = origin{}
		m.base.lastRead, m.base.partition = stored.lastRead, stored.partition
	}
	return true
}

func (s stateInfo) isSameAs(other stateInfo) bool {
	return s.version == other.version && s.lastID == other.lastID && s.erasures == other.erasures && s.generation == other.generation
}
