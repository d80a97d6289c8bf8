package aggregate

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
)

// A repeated decision nearly always uses the streams of the last one. Its first read therefore fetches them all, so that
// the command holds its queues, and is open to conflicts, for one round trip instead of one for each stream. Unlike
// [Repository.Preload], that only announces reads: a stream that the decision no longer uses is not folded, and cannot
// fail the command.

// expectedRead is a stream that the last decision has loaded.
type expectedRead struct {
	preloadKey
	announced context.Context // the context for its load, or nil
}

// loadedStreams returns the streams that a repetition of w is expected to load. A single one has nothing to share.
func (w *Work) loadedStreams() (expected []expectedRead) {
	if w == nil || len(w.order) < 2 {
		return nil
	}
	expected = make([]expectedRead, 0, len(w.order))
	for m := range w.touched() {
		if !m.creating {
			expected = append(expected, expectedRead{preloadKey: preloadKey{m.repository, m.id}})
		}
	}
	return expected
}

// readAhead returns the context for the read of a stream. It announces the next expected streams of r with it.
func (r *repository) readAhead(ctx context.Context, w *Work, stream eventstore.StreamID) context.Context {
	if _, preloading := w.preloaded[preloadKey{r, stream}]; preloading {
		return ctx
	}
	for _, e := range w.expected {
		if e.stream == stream && e.announced != nil {
			return e.announced
		}
	}
	var others []*expectedRead
	streams := []eventstore.StreamID{stream}
	for i := 0; i < len(w.expected) && len(streams) < preloadBatchSize; i++ {
		if e := &w.expected[i]; e.repository == r && e.stream != stream && e.announced == nil && r.mustRead(w, e.stream) {
			others = append(others, e)
			streams = append(streams, e.stream)
		}
	}
	if len(others) == 0 {
		return ctx
	}
	announced, err := r.announce(w, streams)
	if err != nil {
		return ctx // the load reports the error
	}
	for _, e := range others {
		e.announced = announced
	}
	return announced
}

// mustRead reports whether w needs a read to get the stream's state.
func (r *repository) mustRead(w *Work, stream eventstore.StreamID) bool {
	if m := w.members[stream]; m != nil && m.hasBase || w.preloaded[preloadKey{r, stream}] != nil {
		return false
	}
	_, known := r.findInMemory(w, stream)
	return !known
}
