package aggregate

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
)

// Work is one run of a unit of work. It is for the goroutine that runs it, and ends when run returns; using it later
// is an error that matches [ErrMisuse].
type Work struct {
	ctx       context.Context // of the Transact that made it; a Work lives no longer than that call
	store     Store
	operation string
	members   map[eventstore.StreamID]member
	order     []member           // as first touched
	preloaded map[preloadKey]any // a loaded of the repository's state type
	// resumePoints holds what earlier runs have read: a resumePoint for each stream, of the type of its member.
	resumePoints map[eventstore.StreamID]any
	result       []byte
	failed       error // the first failure of the store, or misuse: the work cannot succeed any more
	ended        atomic.Bool
}

// member is the part of an aggregate in a work that does not depend on its types.
type member interface {
	stream() eventstore.StreamID
	version() eventstore.Version // with what is pending
	write() (w eventstore.Write, touched bool)
	created() bool
	queueKey() (queueKey, bool)
	refusals() []Refusal
	// mergeable and merge are about appending what is pending behind what came in between; see [Unaffected].
	mergeable() bool
	merge(ctx context.Context) bool
	committed(ctx context.Context)
	evict()
}

// SetResult gives the transaction a result, which is found in the [Receipt]. With a key it is stored with the events, and
// a repeat returns it; at most 1 MiB. The last call of a run that succeeds counts. The bytes are copied.
func (w *Work) SetResult(data []byte) { w.result = append([]byte{}, data...) }

func (w *Work) fail(err error) error {
	if w.failed == nil {
		w.failed = err
	}
	return err
}

// writes returns what the members have pending, and what they have read, in the order in which they were first touched,
// with the resulting versions and the number of events.
func (w *Work) writes() (writes []eventstore.Write, streams []eventstore.OutcomeStream, events int) {
	for _, m := range w.order {
		if write, touched := m.write(); touched {
			writes = append(writes, write)
			streams = append(streams, eventstore.OutcomeStream{Stream: write.Stream, Version: m.version(), Events: len(write.Events)})
			events += len(write.Events)
		}
	}
	return writes, streams, events
}

// touchedStreams returns the lanes, in the order in which they are taken, and the streams of the touched members.
func (w *Work) touchedStreams() (queues []queueKey, streams []eventstore.StreamID) {
	for _, m := range w.order {
		if _, touched := m.write(); !touched {
			continue
		}
		streams = append(streams, m.stream())
		if key, ok := m.queueKey(); ok {
			queues = append(queues, key)
		}
	}
	// One order for all, so that commands that share several lanes do not wait for each other in a circle.
	slices.SortFunc(queues, func(a, b queueKey) int { return strings.Compare(a.stream.String(), b.stream.String()) })
	return queues, streams
}

func (w *Work) refusals() (all []Refusal) {
	for _, m := range w.order {
		all = append(all, m.refusals()...)
	}
	return all
}

func (w *Work) committed(ctx context.Context) {
	for _, m := range w.order {
		m.committed(ctx)
	}
}

// evict drops what repositories remember of the aggregates: after an error nobody should rely on it.
func (w *Work) evict() {
	for _, m := range w.order {
		m.evict()
	}
}
