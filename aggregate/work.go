package aggregate

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// Work is a unit of work: one attempt of [Transact]. It is not safe for concurrent use. It ends when the function
// passed to Transact returns, and any later use fails with [ErrMisuse].
type Work struct {
	//lint:ignore U1000 inner.Of reads it.
	internalsPart
	ctx       context.Context // the context of the Transact call, which the Work never outlives
	store     ability.Store
	abilities *ability.Set
	observer  eventstore.Observer // may be nil
	tenant    string              // empty in a store without tenants
	operation string
	members   map[eventstore.StreamID]*member
	order     []*member              // members in order of first use
	preloaded map[preloadKey]*loaded // nil while the stream waits for its batch
	expected  []expectedRead         // see [repository.readAhead]
	// resumePoints has an entry for each stream that an earlier attempt loaded. All attempts share the map.
	resumePoints map[eventstore.StreamID]resumePoint
	staged       *stage.Command      // nil unless a saga stores the events
	memory       *memory             // nil if every state must be read
	uses         *cacheUses          // nil if the unit of work repeats an earlier command
	locked       bool                // the command holds the locks of its streams
	grouped      bool                // a group commit has stored the events
	conditions   []tagging.Condition // one for each read of a [Boundary]
	tagged       []eventstore.Mark   // cover the events of those reads
	firstUsed    string              // the first ID or tag value that the function asked for
	// pinned is nil unless the unit of work repeats an earlier command. It has the versions that the command loaded.
	pinned     map[eventstore.StreamID]eventstore.Version
	result     []byte
	resultType string // see wholeResult
	refused    error  // the first refusal of [Member.Append]
	value      any    // see [Returns]
	failed     error  // the first store error or misuse; once it is set, the unit of work cannot succeed
	ended      atomic.Bool
}

// SetResult sets [Receipt.Result] to a copy of data. The last call in the successful attempt counts. With an
// idempotency key, the result is stored with the events and returned to duplicates, and is limited to 1 MiB.
//
// The function of a daybook.Transaction returns its result instead.
func (w *Work) SetResult(data []byte) { w.result = append([]byte{}, data...) }

func (w *Work) fail(err error) error {
	w.failed = cmp.Or(w.failed, err)
	return err
}

// refusal returns the result of a unit of work whose function has returned err.
func (w *Work) refusal(err error) error { return cmp.Or(w.refused, err) }

// writes returns a write for every member that was loaded or created, in order of first use. It also returns the
// resulting version of each stream and the total number of events.
func (w *Work) writes() (writes []eventstore.Write, streams []eventstore.OutcomeStream, events int) {
	writes = make([]eventstore.Write, 0, len(w.order))
	streams = make([]eventstore.OutcomeStream, 0, len(w.order))
	for _, m := range w.order {
		if write, touched := m.write(); touched {
			writes = append(writes, write)
			streams = append(streams, eventstore.OutcomeStream{Stream: write.Stream, Version: m.version(), Events: len(write.Events)})
			events += len(write.Events)
		}
	}
	if len(writes) > 0 {
		writes[0].Conditions = w.conditions
	}
	return writes, streams, events
}

// hasEvents reports whether any member has decided an event.
func (w *Work) hasEvents() bool {
	return slices.ContainsFunc(w.order, func(m *member) bool { return len(m.pending) > 0 })
}

// touchedStreams returns the streams of the members that were loaded or created. It also returns their queues and
// those of the boundaries, in lock order.
func (w *Work) touchedStreams() (queues []queueKey, streams []eventstore.StreamID) {
	for m := range w.touched() {
		streams = append(streams, m.id)
		if m.repository.useQueues {
			queues = append(queues, queueKey{w.store, m.id})
		}
	}
	for _, c := range w.conditions { // no category has a space
		queues = append(queues, queueKey{w.store, eventstore.StreamID{Category: "tag " + c.Name, ID: c.Value}.InTenant(w.tenant)})
	}
	// A global lock order prevents deadlocks between commands that share several queues.
	slices.SortFunc(queues, func(a, b queueKey) int {
		return cmp.Or(strings.Compare(a.stream.Category, b.stream.Category), strings.Compare(a.stream.ID, b.stream.ID))
	})
	return slices.Compact(queues), streams
}

func (w *Work) refusals() (all []Refusal) {
	for _, m := range w.order {
		all = append(all, m.repository.typ.refusals...)
	}
	return all
}

func (w *Work) committed(ctx context.Context) {
	for _, m := range w.order {
		m.committed(ctx)
	}
}

// preloadBatchSize is the number of streams that share a round trip. Each may buffer a page of events and a snapshot.
const preloadBatchSize = 16

type preloadKey struct {
	repository *repository
	stream     eventstore.StreamID
}

// Preload loads the aggregates that w is about to use through [Repository.In]. PostgreSQL reads up to 16 of them per
// round trip. Long streams and logs of many table partitions take further round trips, and the memory store reads
// one aggregate at a time.
//
// An aggregate that is preloaded but not used causes no conflict. Invalid ids and aggregates that w has already read
// are skipped. After an error, w cannot succeed.
func (r *Repository[S, E]) Preload(w *Work, ids ...string) error { return r.core.preloadByID(w, ids) }

func (r *repository) preloadByID(w *Work, ids []string) error {
	switch {
	case w.ended.Load():
		return misuse("Preload was called after the unit of work ended: use a Work only inside the function passed to Transact")
	case w.store != r.store:
		return w.fail(misuse("Preload was called on a repository of another store: one append cannot span both"))
	case w.failed != nil:
		return w.failed
	case w.pinned != nil:
		return nil
	case w.preloaded == nil:
		w.preloaded = map[preloadKey]*loaded{}
	}
	var streams []eventstore.StreamID
	for _, id := range ids {
		stream := r.typ.stream(id).InTenant(w.tenant)
		_, listed := w.preloaded[preloadKey{r, stream}]
		if m, ok := w.members[stream]; listed || ok && m.hasBase || stream.Validate() != nil {
			continue
		}
		if state, ok := r.recall(w, stream); ok {
			w.uses.add(r.cache, stream)
			w.preloaded[preloadKey{r, stream}] = new(state)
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

func (r *repository) preload(w *Work, streams []eventstore.StreamID) error {
	ctx, err := r.announce(w, streams)
	if err != nil {
		return err
	}
	for _, stream := range streams {
		state, err := r.loadMember(ctx, w, stream)
		if err != nil {
			return err
		}
		w.preloaded[preloadKey{r, stream}] = new(state)
	}
	return nil
}

// announce returns a context in which the loads of the streams share a round trip.
func (r *repository) announce(w *Work, streams []eventstore.StreamID) (context.Context, error) {
	erasures, err := r.countErasures(w.ctx, streams[0]) // a unit of work has one tenant
	if err != nil {
		return nil, err
	}
	allErasures := r.erasures.last.Load()
	generation, reads := r.generations.current.Load(), make([]prefetch.Read, len(streams))
	for i, stream := range streams {
		reads[i] = r.predictRead(w, stream, erasures)
	}
	// A result must not outlive an erasure, or bring back a snapshot that was dropped meanwhile.
	return prefetch.Announce(w.ctx, reads, func() bool { return r.generations.isCurrent(generation) && r.erasures.last.Load() == allErasures }), nil
}

// predictRead predicts the first read of loadMember. A wrong prediction only costs a round trip.
func (r *repository) predictRead(w *Work, stream eventstore.StreamID, erasures uint64) prefetch.Read {
	read := prefetch.Read{Stream: stream}
	_, eventsOnly := r.generations.begin(stream)
	from, ok := r.earlierPoint(w, stream)
	if !ok && r.cache != nil && !eventsOnly {
		from, ok = r.cache.get(stream)
	}
	if ok {
		read.Range.From = from.version
	} else if r.snapshots != nil && !eventsOnly {
		read.Fingerprint = r.fingerprint(erasures)
	}
	read.Period = r.periods != nil && !ok && !eventsOnly
	return read
}
