package aggregate

import (
	"errors"
	"hash/maphash"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/command/tokens"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

const (
	// boundaryCacheBytes limits the estimated size of the cached states of one boundary.
	boundaryCacheBytes = 16 << 20
	// cacheAfterEvents is the number of events that a read must fold before the next one caches its state. Caching
	// costs a round trip and a copy, which shorter reads would not repay.
	cacheAfterEvents = 32
)

// boundaryCache holds the states of a boundary's long tag values. The version of an entry is the position of its last
// event, and replayed is the number of later events that a read has folded. An entry of version 0 has no state yet.
type boundaryCache struct {
	*cache
	copier   func() (*stateCopier, error)
	seed     maphash.Seed
	personal atomic.Bool // a read has met an event with personal fields
	swept    sync.Map    // the latest erasureMark of each store, by the category of its keys
}

// erasureMark is the part of [personal.Erasures] that changes with every erasure.
type erasureMark struct{ total, removed uint64 }

func newBoundaryCache(state stateType) *boundaryCache {
	copier := sync.OnceValues(func() (*stateCopier, error) {
		c, err := newStateCopier(state)
		if err == nil {
			c.maxFrozen = boundaryCacheBytes / 4
		}
		return c, err
	})
	return &boundaryCache{cache: newCache(boundaryCacheBytes), copier: copier, seed: maphash.MakeSeed()}
}

// key identifies a tag value of w's store and tenant. It has only a hash of the store, so that the cache keeps no closed
// App in memory. A state of another store would fail the comparison of stamps.
func (c *boundaryCache) key(w *Work, value string) eventstore.StreamID {
	return eventstore.StreamID{Category: strconv.FormatUint(maphash.Comparable(c.seed, w.store), 36), ID: w.tenant + "/" + value}
}

// sweep evicts the entries of a store whose states or keys may hold forgotten values. store is the category of the keys.
func (c *boundaryCache) sweep(store string, counts personal.Erasures) {
	latest := erasureMark{counts.Total, counts.Removed}
	value, _ := c.swept.Load(store)
	earlier, _ := value.(erasureMark)
	if earlier == latest {
		return
	}
	c.swept.Store(store, latest)
	c.removeIf(func(key eventstore.StreamID, state stateInfo) bool {
		return key.Category == store && (earlier.removed != latest.removed || state.erasures != erasuresOf(counts, key))
	})
}

// readStored folds the stored events that q selects, starting from a cached state if there is a valid one.
func (b *boundary) readStored(w *Work, q tagging.Query) (stateBox, tagging.Condition, error) {
	if w.abilities.TaggedHead == nil || w.pinned != nil {
		return b.readAll(w, q)
	}
	r := cachedRead{boundary: b, work: w, query: q, key: b.cache.key(w, q.Value)}
	if cached, ok := b.cache.get(r.key); ok {
		state, condition, err := r.resume(cached)
		if errors.Is(err, tagging.ErrOutdated) && cached.version > 0 {
			r.outdated = true
			state, condition, err = r.resume(emptyPoint(cached.state.copier))
		}
		if !errors.Is(err, tagging.ErrOutdated) {
			return state, condition, err
		}
	}
	state, condition, err := b.readAll(w, q)
	if err == nil && condition.Seen.Count >= cacheAfterEvents {
		if copier, err := b.cache.copier(); err != nil {
			b.reportUncached(w.abilities, uncopyableType(err), err)
		} else {
			r.put(emptyPoint(copier))
		}
	}
	return state, condition, err
}

// emptyPoint returns an entry that makes the next read cache its state.
func emptyPoint(copier *stateCopier) resumePoint {
	return resumePoint{state: stateCopy{copier: copier}, stateInfo: stateInfo{replayed: cacheAfterEvents}}
}

// cachedRead is one read of a tag value that may have an entry in the cache.
type cachedRead struct {
	boundary *boundary
	work     *Work
	query    tagging.Query
	key      eventstore.StreamID
	outdated bool // the entry has failed a check
}

func (r *cachedRead) put(point resumePoint) {
	b := r.boundary
	if !b.cache.put(r.key, point, func() bool { return true }) {
		reason := oversized(b.cache.cache, "keep less in the state")
		b.reportUncached(r.work.abilities, reason, oversizedError(point.size(r.key), reason))
	}
}

// resume folds the events after a cached state. If those were many the last time, it caches the state at the safe head.
// It returns [tagging.ErrOutdated] if from cannot be used.
func (r *cachedRead) resume(from resumePoint) (state stateBox, _ tagging.Condition, _ error) {
	b := r.boundary
	counted := b.cache.personal.Load()
	erasures, err := r.countErasures(counted)
	if err != nil {
		return state, tagging.Condition{}, err
	}
	head, err := r.head(from)
	if err != nil {
		return state, tagging.Condition{}, err
	}
	if from.version == 0 {
		from.prefix.Stamp = head.Stamp
		from.erasures = erasures
	} else if state, err = from.state.restore(); err != nil {
		return state, tagging.Condition{}, tagging.ErrOutdated
	}
	if from.prefix.Stamp == 0 || from.erasures != erasures {
		return state, tagging.Condition{}, tagging.ErrOutdated
	}
	if head.Stamp != from.prefix.Stamp { // no head was read, or it belongs to another history
		head.Position = 0
	}

	read, err := r.foldAfter(state, from, head.Position)
	next := read.next
	switch {
	case err != nil:
	case read.copyErr != nil:
		b.reportUncached(r.work.abilities, uncopyableValue(read.copyErr), read.copyErr)
		b.cache.remove(r.key)
	case !counted && b.cache.personal.Load(): // an erasure during this read would go unnoticed
	case next.version > from.version || next.replayed >= cacheAfterEvents:
		r.put(next)
	case from.version == 0: // the boundary has become short
		b.cache.remove(r.key)
	}
	return read.state, read.condition, err
}

// resumedFold is the result of folding the events after a cached state.
type resumedFold struct {
	state     stateBox
	condition tagging.Condition
	next      resumePoint    // the state at the last event at or below the head
	seen      tokens.Builder // the events after the cached state
	unsaved   bool           // next lacks its copy of state
	copyErr   error          // why next has no valid state
}

// foldAfter applies the events after from to state, which is a copy of from's. It returns [tagging.ErrOutdated] unless
// the store still has the last event of from.
func (r *cachedRead) foldAfter(state stateBox, from resumePoint, head int64) (resumedFold, error) {
	f := resumedFold{state: state, next: from, condition: tagging.Condition{Query: r.query, Seen: from.prefix.Seen}}
	f.condition.Known = from.prefix
	anchored := from.version == 0
	err := ability.Of(r.work.store).ReadTagged(r.work.ctx, f.condition.Query, func(e eventstore.RecordedEvent) (err error) {
		if !anchored {
			if e.Position.Ordinal() != from.prefix.Through || e.ID != from.lastID {
				return tagging.ErrOutdated
			}
			anchored = true
			return nil
		}
		f.count(e, head)
		f.seen.Add(e.Stream, e.Partition, e.Position.Ordinal())
		r.boundary.notePersonal(e)
		f.state, err = r.boundary.fold(f.state, r.query.Key, e)
		return err
	})
	if err != nil {
		return f, err
	}
	if !anchored {
		return f, tagging.ErrOutdated
	}
	f.save()
	r.work.tagged = append(append(r.work.tagged, from.marks...), f.seen.Token(uuid.Nil).Marks()...)
	f.next.replayed = int(f.condition.Seen.Count - f.next.prefix.Seen.Count)
	return f, nil
}

// count records an event before it is folded. The first one above head ends f.next.
func (f *resumedFold) count(e eventstore.RecordedEvent, head int64) {
	position := e.Position.Ordinal()
	f.condition.Seen.Add(position)
	if position > head {
		f.save()
		return
	}
	f.unsaved = true
	f.next.prefix.Through = position
	f.next.prefix.Seen = f.condition.Seen
	f.next.version = eventstore.Version(position)
	f.next.lastID = e.ID
}

func (f *resumedFold) save() {
	if f.unsaved {
		f.next.state, f.copyErr = f.next.state.copier.copy(f.state)
		f.next.marks = f.seen.Token(uuid.Nil, f.next.marks...).Marks()
		f.unsaved = false
	}
}

// head returns the safe head if the state is due to be cached again, and otherwise the zero value.
func (r *cachedRead) head(from resumePoint) (tagging.Head, error) {
	if from.replayed < cacheAfterEvents {
		return tagging.Head{}, nil
	}
	head, err := r.work.abilities.TaggedHead(r.work.ctx, r.query.Name)
	// Without a stamp, only this caller cannot use the cache. The entry may still be valid for others.
	if r.outdated && head.Stamp != 0 {
		r.boundary.cache.remove(r.key)
	}
	return head, err
}

// countErasures returns the tenant's erasure count, or 0 if the boundary has no personal fields.
func (r *cachedRead) countErasures(hasPersonal bool) (uint64, error) {
	if !hasPersonal {
		return 0, nil
	}
	counts, err := r.work.abilities.Erasures(r.work.ctx)
	if errors.Is(err, personal.ErrNoKeys) { // the personal fields may have been those of another store
		return 0, tagging.ErrOutdated
	}
	if err != nil {
		return 0, err
	}
	r.boundary.cache.sweep(r.key.Category, counts)
	return erasuresOf(counts, r.key), nil
}

// notePersonal goes by the stored event, because an upcaster can pass a personal value to a type without such fields.
func (b *boundary) notePersonal(e eventstore.RecordedEvent) {
	if personal.IsEnvelope(e.Data) && !b.cache.personal.Load() {
		b.cache.personal.Store(true)
	}
}
