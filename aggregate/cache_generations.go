package aggregate

import (
	"sync"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
)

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
