package aggregate

import (
	"context"
	"log/slog"
	"math"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/daybook-go/daybook/eventstore"
)

// WithCache keeps states in memory between calls, up to maxBytes bytes by a careful estimate that includes what keeping
// them costs; those that were not used for longest go first. 0 and less: none, the default.
//
// A load still asks the store: it reads the stream from the last event of the cached state on, and uses the state only
// if that event is where it was. So nothing is ever decided on a state that was not committed, of a history that was
// lost in a restore, or older than it would be without a cache; what is saved is reading and folding. What is loaded
// belongs to the caller, as without a cache.
//
// States of plain fields are kept as they are. Those with maps, slices or pointers are kept encoded, so that nobody
// changes them; [NewRepository] panics when the codec rejects their type, and names the field.
// An encoded state that would not read back exactly, such as one with a time that is not in UTC, is not cached. The first
// is reported to the snapshot policy's logger, or to [slog.Default].
func WithCache(maxBytes int) Option {
	return optionFunc(func(c *repositoryConfig) { c.cacheBytes = maxBytes })
}

// resumePoint is a state set aside, with what is needed to go on from it.
type resumePoint[S any] struct {
	state stateCopy[S]
	stateInfo
}

// entryOverhead is what an entry takes besides its state, key and types: two nodes, its share of a map that grew by
// doubling, and the allocator's rounding.
const entryOverhead = 320

func (point resumePoint[S]) size(stream eventstore.StreamID) int {
	n := entryOverhead + int(unsafe.Sizeof(point)) + point.state.size() + 2*len(stream.ID)
	for _, name := range point.types {
		n += int(unsafe.Sizeof(name)) + len(name)
	}
	return n
}

// cache holds the states of a repository. It is safe for concurrent use.
type cache[S any] struct {
	maxBytes int
	warned   sync.Once // about a state that cannot be cached

	mu    sync.Mutex
	lru   *simplelru.LRU[eventstore.StreamID, cacheEntry[S]]
	bytes int
}

type cacheEntry[S any] struct {
	state *resumePoint[S]
	bytes int
}

func newCache[S any](maxBytes int) *cache[S] {
	c := &cache[S]{maxBytes: maxBytes}
	// Bounded by bytes, here; the number never counts, so there can be no error.
	c.lru, _ = simplelru.NewLRU(math.MaxInt, func(_ eventstore.StreamID, evicted cacheEntry[S]) { c.bytes -= evicted.bytes })
	return c
}

func (c *cache[S]) get(stream eventstore.StreamID) (resumePoint[S], bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, ok := c.lru.Get(stream)
	if !ok {
		return resumePoint[S]{}, false
	}
	return *found.state, true
}

// put keeps a state unless a later one is there, or valid says no, which is asked when nobody can empty the cache.
func (c *cache[S]) put(stream eventstore.StreamID, point resumePoint[S], valid func() bool) {
	size := point.size(stream)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !valid() {
		return
	}
	if existing, ok := c.lru.Peek(stream); ok {
		if existing.state.version > point.version {
			return
		}
		if existing.state.snapshot > point.snapshot { // it was stored since k was loaded
			point.snapshot, point.snapshotAt, point.replayed, point.unusable = existing.state.snapshot, existing.state.snapshotAt, existing.state.replayed, false
		}
		c.lru.Remove(stream)
	}
	if size > c.maxBytes {
		return
	}
	// The key outlives the call: it must not hold a request that the id was cut out of.
	stream.ID = strings.Clone(stream.ID)
	c.lru.Add(stream, cacheEntry[S]{state: &point, bytes: size})
	for c.bytes += size; c.bytes > c.maxBytes; {
		c.lru.RemoveOldest()
	}
}

func (c *cache[S]) remove(stream eventstore.StreamID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lru.Remove(stream)
}

func (c *cache[S]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lru.Purge()
}

// snapshotTaken notes a snapshot with the state that is cached, which was loaded before it was there.
func (c *cache[S]) snapshotTaken(stream eventstore.StreamID, version eventstore.Version, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	found, ok := c.lru.Peek(stream)
	if !ok || found.state.snapshot >= version {
		return
	}
	updated := *found.state
	updated.snapshot, updated.snapshotAt, updated.replayed, updated.unusable = version, at, 0, false
	if updated.version <= version {
		updated.types = nil
	}
	size := updated.size(stream)
	c.bytes += size - found.bytes
	c.lru.Add(stream, cacheEntry[S]{state: &updated, bytes: size})
}

// newResumePoint returns what was loaded in a form that nobody can change, to go on from later with loadFrom. It must be called
// before a decision is given the state. False: states of this type cannot be kept, or this one not; then load again.
func (r *Repository[S, E]) newResumePoint(l loaded[S]) (resumePoint[S], bool) {
	if l.resumePoint != nil {
		return *l.resumePoint, true
	}
	if r.copier == nil || l.version == 0 {
		return resumePoint[S]{}, false
	}
	state, err := r.copier.copy(l.state)
	if err != nil && r.cache != nil {
		r.cache.warned.Do(func() {
			logger := slog.Default()
			if r.snapshots != nil {
				logger = r.snapshots.policy.Logger
			}
			logger.Warn("aggregate: state cannot be cached", "category", r.typ.category, "error", err.Error())
		})
	}
	return resumePoint[S]{state: state, stateInfo: l.stateInfo}, err == nil
}

// loadFrom reads the stream from the version of a state that was set aside, and folds what came after it. If the event
// at that version is not the remembered one, or the state cannot be opened, everything is loaded anew.
func (r *Repository[S, E]) loadFrom(ctx context.Context, stream eventstore.StreamID, from resumePoint[S]) (loaded[S], error) {
	return r.observeLoad(ctx, stream, true, func(ctx context.Context) (loaded[S], error) {
		state, valid, err := r.resume(ctx, stream, from)
		if err == nil && !valid {
			r.evict(stream)
			return r.read(ctx, stream)
		}
		r.cacheLoaded(stream, &state)
		return state, err
	})
}

// resume is loadFrom without another way out: stands is false when the state is not one of the stream's.
func (r *Repository[S, E]) resume(ctx context.Context, stream eventstore.StreamID, from resumePoint[S]) (state loaded[S], valid bool, err error) {
	if from.version == 0 {
		return state, false, nil
	}
	if erasures, err := r.countErasures(ctx); err != nil || erasures != from.erasures {
		return state, false, err
	}
	opened, err := from.state.restore()
	if err != nil {
		return state, false, nil
	}
	state = loaded[S]{state: opened, stateInfo: from.stateInfo, cached: true}
	valid, err = r.foldAfter(&state, stream, r.store.ReadStream(ctx, stream, eventstore.Range{From: from.version}), from.endsWith, nil)
	if !valid {
		return loaded[S]{}, false, err
	}
	state.replayed = max(state.replayed, state.folded)
	if state.folded == 0 {
		state.resumePoint = &from
	}
	return state, valid, nil
}

// cacheLoaded keeps what was loaded, before anybody is given it.
func (r *Repository[S, E]) cacheLoaded(stream eventstore.StreamID, l *loaded[S]) {
	if r.cache == nil || l.version == 0 || l.resumePoint != nil {
		return
	}
	point, ok := r.newResumePoint(*l)
	if !ok {
		r.evict(stream)
		return
	}
	l.resumePoint = &point
	r.cache.put(stream, point, func() bool { return r.generations.isCurrent(l.generation) })
}

// cacheCommitted remembers the state that a command has committed. Without WithCache it does nothing.
//
// A state that was kept encoded stays as it was before the command, and the next load folds the command's events: a
// decision may have changed maps of the state that it was given, which must never be found in another's.
func (r *Repository[S, E]) cacheCommitted(stream eventstore.StreamID, base loaded[S], pending []eventstore.EventData, state S) {
	if r.cache == nil || len(pending) == 0 || !r.copier.plain {
		return
	}
	point, err := r.copier.copy(state)
	if err != nil {
		return
	}
	after := base.stateInfo
	after.version += eventstore.Version(len(pending))
	after.lastID = pending[len(pending)-1].ID
	if r.snapshots != nil {
		f := r.snapshotFacts(stream, base, pending, after.version)
		after.snapshot, after.snapshotAt, after.replayed, after.types = f.Last, f.LastAt, f.Replayed, f.Events
		if after.snapshotAt.IsZero() {
			after.snapshotAt = f.Now // its first event has just been recorded
		}
	}
	r.cache.put(stream, resumePoint[S]{state: point, stateInfo: after}, func() bool { return base.version == 0 || r.generations.isCurrent(base.generation) })
}

// evict drops what is remembered of a stream, as after any error of a command on it. Without WithCache it does nothing.
func (r *Repository[S, E]) evict(stream eventstore.StreamID) {
	if r.cache != nil {
		r.cache.remove(stream)
	}
}
