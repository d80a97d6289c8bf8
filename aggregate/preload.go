package aggregate

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/prefetch"
)

// preloadBatchSize is the number of streams that share a round trip. Each may buffer a page of events and a snapshot.
const preloadBatchSize = 16

type preloadKey struct {
	repository any
	stream     eventstore.StreamID
}

// Preload loads the aggregates that w is about to use through [Repository.In]. PostgreSQL reads up to 16 of them per
// round trip. Long streams and logs of many table partitions take further round trips, and other stores read one
// aggregate at a time.
//
// An aggregate that is preloaded but not used causes no conflict. Invalid ids and aggregates that w has already read
// are skipped. After an error, w cannot succeed.
func (r *Repository[S, E]) Preload(w *Work, ids ...string) error {
	switch {
	case w.ended.Load():
		return misuse("Preload was called after the unit of work ended: use a Work only inside the function passed to Transact")
	case w.store != r.store:
		return w.fail(misuse("Preload was called on a repository of another store: one append cannot span both"))
	case w.failed != nil:
		return w.failed
	case w.preloaded == nil:
		w.preloaded = map[preloadKey]any{}
	}
	var streams []eventstore.StreamID
	for _, id := range ids {
		stream := r.typ.Stream(id)
		_, listed := w.preloaded[preloadKey{r, stream}]
		if m, ok := w.members[stream].(*typedMember[S, E]); listed || ok && m.hasBase || stream.Validate() != nil {
			continue
		}
		streams, w.preloaded[preloadKey{r, stream}] = append(streams, stream), nil
	}
	for chunk := range slices.Chunk(streams, preloadBatchSize) {
		if err := r.preload(w, chunk); err != nil {
			return w.fail(wrapStoreError(w.operation, err))
		}
	}
	return nil
}

func (r *Repository[S, E]) preload(w *Work, streams []eventstore.StreamID) error {
	erasures, err := r.countErasures(w.ctx)
	if err != nil {
		return err
	}
	generation, reads := r.generations.current.Load(), make([]prefetch.Read, len(streams))
	for i, stream := range streams {
		reads[i] = r.predictRead(w, stream, erasures)
	}
	// A result must not outlive an erasure, or bring back a snapshot that was dropped meanwhile.
	ctx := prefetch.Announce(w.ctx, reads, func() bool { return r.generations.isCurrent(generation) && r.erasures.last.Load() == erasures })
	for _, stream := range streams {
		state, err := r.loadMember(ctx, w, stream)
		if err != nil {
			return err
		}
		w.preloaded[preloadKey{r, stream}] = state
	}
	return nil
}

// predictRead predicts the first read of loadMember. A wrong prediction only costs a round trip.
func (r *Repository[S, E]) predictRead(w *Work, stream eventstore.StreamID, erasures uint64) prefetch.Read {
	read := prefetch.Read{Stream: stream}
	_, eventsOnly := r.generations.begin(stream)
	from, ok := w.resumePoints[stream].(resumePoint[S])
	if !ok && r.cache != nil && !eventsOnly {
		from, ok = r.cache.get(stream)
	}
	if ok {
		read.Range.From = from.version
	} else if r.snapshots != nil && !eventsOnly {
		read.Fingerprint = r.fingerprint(erasures)
	}
	return read
}
