package aggregate

import (
	"maps"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/daybook-go/daybook/eventstore"
)

// cache is a repository's LRU cache of states, bounded by bytes. It is safe for concurrent use.
type cache struct {
	maxBytes     int
	warned       sync.Once // only the first state that cannot be cached is logged
	warnedOfSize sync.Once
	loading      *keyedMutex[eventstore.StreamID] // see loadTogether

	mu sync.Mutex
	// lru is an interface, because every package that names a Repository would compile the methods of the concrete type.
	lru   simplelru.LRUCache[eventstore.StreamID, cacheEntry]
	bytes int
	// users counts the running commands of each stream. oversized has those of their states that exceed maxBytes. Each
	// of the commands needs a copy of that size anyway.
	users     map[eventstore.StreamID]int
	oversized map[eventstore.StreamID]*resumePoint
}

type cacheEntry struct {
	state *resumePoint
	bytes int
}

func newCache(maxBytes int) *cache {
	c := &cache{
		maxBytes:  maxBytes,
		loading:   newKeyedMutex[eventstore.StreamID](holdTimeout),
		users:     map[eventstore.StreamID]int{},
		oversized: map[eventstore.StreamID]*resumePoint{},
	}
	// put enforces the limit in bytes, so the number of entries is unlimited. NewLRU cannot fail for this size.
	c.lru, _ = simplelru.NewLRU(math.MaxInt, func(_ eventstore.StreamID, evicted cacheEntry) { c.bytes -= evicted.bytes })
	return c
}

// get finds nothing in a nil cache.
func (c *cache) get(stream eventstore.StreamID) (resumePoint, bool) {
	if c == nil {
		return resumePoint{}, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if found, ok := c.lru.Get(stream); ok {
		return *found.state, true
	}
	if found := c.oversized[stream]; found != nil {
		return *found, true
	}
	return resumePoint{}, false
}

// peek returns the stream's entry, or nil. The caller must hold mu while it uses the entry.
func (c *cache) peek(stream eventstore.StreamID) *resumePoint {
	if found, ok := c.lru.Peek(stream); ok {
		return found.state
	}
	return c.oversized[stream]
}

// put caches a state, unless a newer version is cached or valid returns false. valid runs under the lock, so the cache
// cannot be cleared between the check and the insert. fits is false for a state above the size of the cache.
func (c *cache) put(stream eventstore.StreamID, point resumePoint, valid func() bool) (fits bool) {
	size := point.size(stream)
	fits = size <= c.maxBytes
	c.mu.Lock()
	defer c.mu.Unlock()
	if !valid() {
		return fits
	}
	if existing := c.peek(stream); existing != nil {
		if existing.version > point.version {
			return fits
		}
		point.written = max(point.written, existing.written)
		point.checkable = point.checkable || existing.checkable && existing.lastID == point.lastID
		if existing.snapshot > point.snapshot { // a snapshot was stored after point was loaded
			point.snapshot = existing.snapshot
			point.snapshotAt = existing.snapshotAt
			point.replayed = existing.replayed
			point.unusable = false
		}
		c.lru.Remove(stream)
		delete(c.oversized, stream)
	}
	if !fits {
		if c.users[stream] > 0 {
			c.oversized[stream] = &point
		}
		return false
	}
	// Clone the ID, so that the cache does not retain a larger string that the ID was sliced from.
	stream.ID = strings.Clone(stream.ID)
	c.lru.Add(stream, cacheEntry{state: &point, bytes: size})
	for c.bytes += size; c.bytes > c.maxBytes; {
		c.lru.RemoveOldest()
	}
	return true
}

func (c *cache) remove(stream eventstore.StreamID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lru.Remove(stream)
	delete(c.oversized, stream)
}

func (c *cache) removeIf(stale func(eventstore.StreamID, stateInfo) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.oversized, func(stream eventstore.StreamID, found *resumePoint) bool { return stale(stream, found.stateInfo) })
	for _, stream := range c.lru.Keys() {
		if found, _ := c.lru.Peek(stream); stale(stream, found.state.stateInfo) {
			c.lru.Remove(stream)
		}
	}
}

// distrust keeps commands from deciding on the stream's cached state without a read. It does nothing for a nil cache.
func (c *cache) distrust(stream eventstore.StreamID) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if found := c.peek(stream); found != nil {
		found.checkable = false
	}
}

// fallBehind records an append whose state is not cached. written is the version after it.
func (c *cache) fallBehind(stream eventstore.StreamID, written eventstore.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if found := c.peek(stream); found != nil {
		found.checkable = false
		found.written = written
	}
}

func (c *cache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lru.Purge()
	clear(c.oversized)
}

// snapshotTaken records a newly stored snapshot in the cached entry of its stream.
func (c *cache) snapshotTaken(stream eventstore.StreamID, version eventstore.Version, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	point := c.peek(stream)
	if point == nil || point.snapshot >= version {
		return
	}
	point.snapshot = version
	point.snapshotAt = at
	point.replayed = 0
	point.unusable = false
	if point.version <= version {
		point.types = nil
	}
	if found, ok := c.lru.Peek(stream); ok {
		size := point.size(stream)
		c.bytes += size - found.bytes
		c.lru.Add(stream, cacheEntry{state: point, bytes: size})
	}
}

// enter counts a running command on the stream until leave is called.
func (c *cache) enter(stream eventstore.StreamID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.users[stream]++
}

func (c *cache) leave(stream eventstore.StreamID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.users[stream]--
	if c.users[stream] == 0 {
		delete(c.users, stream)
		delete(c.oversized, stream)
	}
}
