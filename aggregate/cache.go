package aggregate

import (
	"context"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// WithCache keeps states in memory between calls. maxBytes limits their estimated size, including overhead, and the
// least recently used states are evicted first. Zero or less disables the cache. The default is 16 MiB on the store of
// an App, if states of the type can be copied, and otherwise no cache. A state above maxBytes is kept only while
// commands on its aggregate are running, and the first one is logged as a warning.
//
// A load reads the stream from the last event of the cached state, and uses that state only if the event is still there.
// On PostgreSQL, a command may skip that read, and its append checks the event instead. No result
// therefore rests on a state that is stale, was not committed, or was lost in a database restore. The caller owns the
// returned state, as without a cache.
//
// A state that contains maps, slices or pointers is copied into the cache and out of it, so that callers cannot modify
// the cached state. A command therefore takes time in proportion to the size of the state. Fields may be unexported.
//
// A state with pointers, interfaces or functions is cached only if it could be stored as a snapshot. [NewRepository]
// panics and names the field if the type rules that out. The first value that cannot be cached is logged as a warning.
func WithCache(maxBytes int) Option {
	return optionFunc(func(c *repositoryConfig) { c.cacheBytes = &maxBytes })
}

// setUpCache creates the cache. uncopyable is the reason why states cannot be copied, or nil. Only a cache that the
// caller has asked for fails.
func (r *repository) setUpCache(maxBytes *int, uncopyable error) error {
	size := r.abilities.Cache
	if maxBytes != nil {
		size = *maxBytes
	}
	switch {
	case size <= 0:
	case uncopyable == nil:
		r.cache = newCache(size)
		r.copier.maxFrozen = size / 4
	case maxBytes != nil:
		return uncopyable
	default:
		r.warnOfType = sync.OnceFunc(func() { r.warnUncached(uncopyable) })
	}
	return nil
}

// resumePoint is an immutable copy of a state. A later load can start from it and read only the newer events.
type resumePoint struct {
	state stateCopy
	stateInfo
	prefix tagging.Prefix    // the events that the state of a boundary covers
	marks  []eventstore.Mark // the same events, for a token
}

// entryOverhead estimates the bytes that a cache entry needs in addition to its state, key and event types. It covers
// two nodes, the entry's share of a map that grew by doubling, and allocator rounding.
const entryOverhead = 320

func (p resumePoint) size(stream eventstore.StreamID) int {
	n := entryOverhead + int(unsafe.Sizeof(p)) + p.state.size() + 2*len(stream.ID)
	for _, name := range p.types {
		n += int(unsafe.Sizeof(name)) + len(name)
	}
	for _, m := range p.marks {
		n += int(unsafe.Sizeof(m)) + 4*cap(m.Streams)
	}
	return n
}

// newResumePoint copies a loaded state for a later call of loadFrom. Call it before a decision receives the state,
// because a decision could modify it. It reports false if the state cannot be copied; the caller must then reload it.
func (r *repository) newResumePoint(l loaded) (resumePoint, bool) {
	if l.resumePoint != nil {
		return *l.resumePoint, true
	}
	if l.extended != nil {
		return resumePoint{state: *l.extended, stateInfo: l.stateInfo}, true
	}
	if r.copier == nil || l.version == 0 {
		return resumePoint{}, false
	}
	state, err := r.copier.copy(l.state)
	if err != nil && r.cache != nil {
		r.cache.warned.Do(func() { r.reportUncached(err) })
	}
	return resumePoint{state: state, stateInfo: l.stateInfo}, err == nil
}

// loadFrom continues from a resume point by folding the events after it. It falls back to a full load if the resume
// point is invalid.
func (r *repository) loadFrom(ctx context.Context, stream eventstore.StreamID, from resumePoint) (loaded, error) {
	return r.observeLoad(ctx, stream, true, func(ctx context.Context) (loaded, error) {
		state, valid, err := r.resume(ctx, stream, from)
		if err == nil && !valid {
			r.evict(stream)
			return r.read(ctx, stream)
		}
		r.cacheLoaded(stream, &state)
		return state, err
	})
}

// resume is loadFrom without the fallback. valid is false if the stream no longer has the resume point's last event, if
// a data subject was erased since, or if the copy cannot be decoded.
func (r *repository) resume(ctx context.Context, stream eventstore.StreamID, from resumePoint) (state loaded, valid bool, err error) {
	if erasures, err := r.countErasures(ctx, stream); err != nil || erasures != from.erasures {
		return state, false, err
	}
	restored, err := from.state.restore()
	if err != nil {
		return state, false, nil
	}
	state = loaded{state: restored, stateInfo: from.stateInfo, cached: true, fromCheckable: from.checkable}
	events, extended := r.recordTail(&from, r.readForFold(ctx, stream, eventstore.Range{From: from.version}))
	valid, err = r.foldAfter(&state, stream, events, from.endsWith, nil)
	if !valid {
		return loaded{}, false, err
	}
	state.replayed = max(state.replayed, state.folded)
	if state.folded == 0 {
		state.resumePoint = &from
	} else {
		state.extended = extended()
	}
	return state, valid, nil
}

// cacheLoaded caches a loaded state. Call it before a caller or a decision receives the state.
func (r *repository) cacheLoaded(stream eventstore.StreamID, l *loaded) {
	if r.warnOfType != nil {
		r.warnOfType()
	}
	if r.cache == nil || l.version == 0 || l.resumePoint != nil {
		return
	}
	point, ok := r.newResumePoint(*l)
	if !ok {
		r.evict(stream)
		return
	}
	l.resumePoint = &point
	r.keep(stream, point, func() bool { return r.generations.isCurrent(l.generation) })
}

// copyCommitted returns a copy of the state after the member's events, if that is worth its cost. A state with maps,
// slices or pointers must be folded again, because the decision may have modified those. That pays only for a small
// one, and only if it saves the next command a read.
func (m *member) copyCommitted() (stateCopy, bool) {
	copier := m.repository.copier
	if !copier.plain && !m.work.grouped || m.isLarge() {
		return stateCopy{}, false
	}
	state, err := m.committedState()
	if err != nil {
		return stateCopy{}, false
	}
	copied, err := copier.copy(state)
	return copied, err == nil
}

// isLarge reports whether copying the member's state costs more than folding a few events again.
func (m *member) isLarge() bool {
	return !m.repository.copier.plain && m.base.version > 0 && m.resumePoint.state.size() >= minTailStateBytes
}

// cacheCommitted caches the state that a command has committed. Otherwise the cache keeps the state from before the
// command, and the next load folds the command's events.
func (m *member) cacheCommitted() {
	r := m.repository
	if r.cache == nil {
		return
	}
	copied, ok := m.copyCommitted()
	if !ok {
		r.cache.fallBehind(m.id, m.version())
		return
	}
	stream := m.id
	base := m.base
	pending := m.pending
	after := base.stateInfo
	after.checkable = m.work.grouped
	after.version += eventstore.Version(len(pending))
	after.written = after.version
	after.lastID = pending[len(pending)-1].ID
	if r.snapshots != nil {
		f := r.snapshotFacts(stream, base, pending, after.version)
		after.snapshot, after.snapshotAt, after.replayed, after.types = f.Last, f.LastAt, f.Replayed, f.Events
		if after.snapshotAt.IsZero() {
			after.snapshotAt = f.Now // the stream's first event has just been recorded
		}
	}
	r.keep(stream, resumePoint{state: copied, stateInfo: after}, func() bool { return base.version == 0 || r.generations.isCurrent(base.generation) })
}

// keep is [cache.put] that reports the first state above the cache's size.
func (r *repository) keep(stream eventstore.StreamID, point resumePoint, valid func() bool) {
	if !r.cache.put(stream, point, valid) {
		r.cache.warnedOfSize.Do(func() { r.reportOversized(point.size(stream)) })
	}
}

func (r *repository) evict(stream eventstore.StreamID) {
	if r.cache != nil {
		r.cache.remove(stream)
	}
}

// cacheGenerations distinguishes states that were loaded before snapshots were dropped from those loaded afterwards. A
// state of an earlier generation must not be cached or stored as a snapshot. The zero value is ready for use. It is
// safe for concurrent use.
type cacheGenerations struct {
	current   atomic.Uint64
	suspended atomic.Int64 // the number of suspensions; nearly always 0, which lets begin skip the lock

	mu      sync.Mutex
	streams map[eventstore.StreamID]int // suspensions by stream; the zero ID counts those of all streams
}

// begin is called before a load. It returns the current generation, and whether the load must bypass the cache and
// snapshots.
func (g *cacheGenerations) begin(stream eventstore.StreamID) (generation uint64, eventsOnly bool) {
	generation = g.current.Load()
	if g.suspended.Load() == 0 {
		return generation, false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return generation, g.streams[eventstore.StreamID{}] > 0 || g.streams[stream] > 0
}

// isCurrent reports whether a state that was loaded in generation may still be cached or stored.
func (g *cacheGenerations) isCurrent(generation uint64) bool { return g.current.Load() == generation }

// suspend makes loads of the stream bypass the cache and snapshots until end is called. A nil stream means all streams.
// It starts a new generation last, so that a load that sees the new generation also sees the suspension.
func (g *cacheGenerations) suspend(stream *eventstore.StreamID) (end func()) {
	var key eventstore.StreamID
	if stream != nil {
		key = *stream
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.streams == nil {
		g.streams = map[eventstore.StreamID]int{}
	}
	g.suspended.Add(1)
	g.streams[key]++
	g.current.Add(1)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.suspended.Add(-1)
		if g.streams[key]--; g.streams[key] == 0 {
			delete(g.streams, key)
		}
	}
}
