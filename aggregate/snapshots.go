package aggregate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/snapshot"
)

// saveTimeout limits storing one snapshot in the background. It allows for several round trips to a slow database.
const saveTimeout = 15 * time.Second

var errNewerSnapshot = errors.New("it is newer than the stream")

// snapshots keeps the states of one repository.
type snapshots[S any] struct {
	store       snapshot.Store
	policy      snapshot.Policy
	fingerprint string
	bound       int // the most events that the policy lets a load fold; negative: it promises nothing
	failures    failureLog
	queue       *snapshotQueue
	copier      *stateCopier[S]                                      // encodes with the policy's codec
	exact       bool                                                 // see exactFormat
	audited     *lru.Cache[eventstore.StreamID, eventstore.Position] // unverified snapshots that matched a replay
	builds      *builds
}

func newSnapshots[S any](store snapshot.Store, policy snapshot.Policy, events *eventstore.Catalog, evolve any, save func(snapshotJob) bool) (*snapshots[S], error) {
	policy = policy.WithDefaults()
	if err := checkState[S](policy.Codec); err != nil {
		return nil, err
	}
	bound, bounded := policy.Bound()
	if !bounded {
		bound = -1
	}
	format := policy.Codec.ContentType() + upcast.Of(events).Fingerprint() // upcasters change the folded state
	if _, ok := store.(interface{ KeyedByEventShapes() }); ok {
		for _, name := range events.Types() {
			t, _ := events.GoType(name)
			format += snapshot.Fingerprint(t, name, 0)
		}
	}
	fingerprint := snapshot.Fingerprint(reflect.TypeFor[S](), format, policy.Revision)
	audited, err := lru.New[eventstore.StreamID, eventstore.Position](maxAudited)
	if err != nil {
		return nil, err
	}
	return &snapshots[S]{
		store: store, policy: policy, fingerprint: fingerprint, bound: bound,
		failures: failureLog{logger: policy.Logger, clock: policy.Clock},
		queue:    newSnapshotQueue(policy.Queue, save),
		copier:   newEncodingCopier[S](policy.Codec), exact: exactFormat[S](policy.Codec.ContentType()), audited: audited,
		builds: newBuilds(store, evolve),
	}, nil
}

func (s *snapshots[S]) encode(state S) (data []byte, err error) {
	k, err := s.copier.copy(state)
	return k.data, err
}

func (s *snapshots[S]) decode(data []byte) (state S, err error) {
	defer recoverAs(&err, "decode")
	if err = s.policy.Codec.Unmarshal(data, &state); err != nil {
		err = fmt.Errorf("decode: %w", err)
	}
	return state, err
}

// loadWithSnapshot folds what came after the newest snapshot into its state. If that cannot be used, for whatever
// reason, an older one is tried, as many as are kept, and then the events; there is one warning and never an error.
func (r *Repository[S, E]) loadWithSnapshot(ctx context.Context, stream eventstore.StreamID, fingerprint string) (loaded[S], error) {
	if err := stream.Validate(); err != nil {
		return loaded[S]{}, err
	}
	s := r.snapshots
	unusable, before := false, eventstore.Version(0)
	for range s.policy.Keep {
		stored, events, err := s.store.Load(ctx, stream, fingerprint, before)
		if err != nil {
			if !isCanceled(ctx) {
				s.failures.recordFailure(ctx, cannotRead, stream, 0, err)
			}
			break
		}
		s.failures.recordSuccess(ctx, cannotRead, stream)
		if s.builds.isStale(stored) {
			unusable = true
			break
		}
		if !stored.IsZero() && s.needsAudit(stream, stored) {
			state, err := r.loadAndAudit(ctx, stream, fingerprint, stored)
			state.unusable = state.unusable || unusable
			return state, err
		}
		var state loaded[S]
		var rejection error
		if stored.IsZero() {
			err = r.fold(&state, stream, events)
		} else {
			state, rejection, err = r.fromSnapshot(stream, stored, events)
		}
		switch {
		case err != nil:
			return loaded[S]{}, err
		case rejection == nil:
			if !unusable {
				s.failures.recordSuccess(ctx, cannotUse, stream)
			}
			state.unusable = unusable
			return state, nil
		case !unusable:
			s.failures.recordFailure(ctx, cannotUse, stream, stored.Version, rejection)
		}
		unusable = true
		if stored.Version <= 1 || before > 0 && stored.Version >= before {
			break // there can be none before it
		}
		before = stored.Version
	}
	state, err := r.replay(ctx, stream, eventstore.Range{})
	state.unusable = unusable
	return state, err
}

// fromSnapshot folds events, which begin with the last one in the snapshot, into its state; why says what keeps the
// snapshot from being used.
func (r *Repository[S, E]) fromSnapshot(
	stream eventstore.StreamID, stored snapshot.Snapshot, events iter.Seq2[eventstore.RecordedEvent, error],
) (state loaded[S], rejection, err error) {
	state.stateInfo = stateInfo{version: stored.Version, snapshot: stored.Version, snapshotAt: stored.TakenAt}
	if state.state, rejection = r.snapshots.decode(stored.Data); rejection != nil {
		return loaded[S]{}, rejection, nil
	}
	rejection = errNewerSnapshot
	found, err := r.foldAfter(&state, stream, events, func(e eventstore.RecordedEvent) bool {
		if e.Version == stored.Version && e.Position == stored.Position {
			return true
		}
		rejection = fmt.Errorf("it was taken at position %s, where the stream has version %d at position %s", stored.Position, e.Version, e.Position)
		return false
	}, nil)
	if !found {
		return loaded[S]{}, rejection, err
	}
	return state, nil, nil
}

// takeSnapshot keeps the state that a command has reached, if it is time to: it is encoded here, where nobody else has
// it, and stored beside the command. The command is committed: nothing that happens here may change its outcome.
func (r *Repository[S, E]) takeSnapshot(ctx context.Context, stream eventstore.StreamID, before loaded[S], pending []eventstore.EventData, state func() (S, error)) {
	if r.snapshots == nil || len(pending) == 0 {
		return
	}
	s, start := r.snapshots, time.Now()
	version := before.version + eventstore.Version(len(pending))
	var err error
	defer func() {
		if err != nil {
			s.failures.recordFailure(ctx, cannotEncode, stream, version, err)
			r.observer.ObserveSnapshot(eventstore.SnapshotObservation{Category: stream.Category, Duration: time.Since(start), Err: err})
		}
	}()
	defer recoverAs(&err, "decide whether it is due") // a condition of the user's, for example
	facts := r.snapshotFacts(stream, before, pending, version)
	if !s.policy.Due(facts) {
		return
	}
	reached, err := state()
	if err != nil {
		return
	}
	data, err := s.encode(reached)
	if err != nil {
		return
	}
	s.failures.recordSuccess(ctx, cannotEncode, stream)
	job := snapshotJob{
		ctx: context.WithoutCancel(ctx), stream: stream, version: version, lastID: pending[len(pending)-1].ID,
		unusable: before.unusable, erasures: before.erasures, data: data, takenAt: facts.Now, start: start,
	}
	// A state of its own events alone is right whatever was dropped before.
	if !s.queue.offer(job, func() bool { return before.version == 0 || r.generations.isCurrent(before.generation) }) {
		r.observer.ObserveSnapshot(eventstore.SnapshotObservation{
			Category: stream.Category, Bytes: len(data), Dropped: true, Duration: time.Since(start),
		})
	}
}

func (r *Repository[S, E]) snapshotFacts(stream eventstore.StreamID, before loaded[S], pending []eventstore.EventData, version eventstore.Version) snapshot.Facts {
	f := snapshot.Facts{
		Last: before.snapshot, Version: version, LastAt: before.snapshotAt, Now: r.snapshots.policy.Clock(),
		Replayed: before.replayed, Events: before.types,
	}
	if v, takenAt := r.snapshots.queue.latest(stream, before.snapshotCount); v > f.Last {
		f.Last, f.LastAt, f.Replayed = v, takenAt, int(max(before.version-v, 0))
		if v >= before.version {
			f.Events = nil
		}
	}
	for _, e := range pending {
		f.Events = withType(f.Events, e.Type)
	}
	return f
}

// storeSnapshot is what the queue does with a job. It returns whether it is stored.
func (r *Repository[S, E]) storeSnapshot(job snapshotJob) (ok bool) {
	observation := eventstore.SnapshotObservation{Category: job.stream.Category, Bytes: len(job.data)}
	ctx, cancel := context.WithTimeout(job.ctx, saveTimeout)
	defer cancel()
	defer func() { _ = recover() }() // of a logger or an observer: nobody is there to be told
	if observation.Err = r.saveSnapshot(ctx, job); observation.Err != nil {
		r.snapshots.failures.recordFailure(ctx, cannotSave, job.stream, job.version, observation.Err)
	} else {
		r.snapshots.failures.recordSuccess(ctx, cannotSave, job.stream)
		if r.cache != nil {
			r.cache.snapshotTaken(job.stream, job.version, job.takenAt)
		}
	}
	ok, observation.Duration = observation.Err == nil, time.Since(job.start)
	r.observer.ObserveSnapshot(observation)
	return ok
}

func (r *Repository[S, E]) saveSnapshot(ctx context.Context, job snapshotJob) (err error) {
	defer recoverAs(&err, "store it")
	// The append does not tell the position of each stream, so the last event is read back.
	var last eventstore.RecordedEvent
	for recorded, err := range r.store.ReadStream(ctx, job.stream, eventstore.Range{From: job.version, To: job.version}) {
		if err != nil {
			return err
		}
		last = recorded
	}
	if last.Version != job.version || last.ID != job.lastID {
		return errors.New("its last event cannot be read back")
	}
	s := r.snapshots
	if job.unusable {
		// It may claim a later version and would never be replaced.
		if err := s.store.Delete(ctx, job.stream); err != nil {
			return fmt.Errorf("delete the unusable one: %w", err)
		}
	}
	if erasures, err := r.countErasures(ctx); err != nil || erasures != job.erasures {
		return cmp.Or(err, errors.New("a data subject was forgotten after the state was loaded"))
	}
	return s.store.Save(ctx, snapshot.Snapshot{
		Stream: job.stream, Fingerprint: r.fingerprint(job.erasures), Version: job.version, Position: last.Position,
		ContentType: s.contentType() + s.builds.parameter(), Data: job.data, TakenAt: job.takenAt.UTC(),
	}, s.policy.Keep)
}

// isCanceled: the caller gave up, which says nothing about snapshots. A deadline may well be over because of them.
func isCanceled(ctx context.Context) bool { return errors.Is(ctx.Err(), context.Canceled) }

// checkState refuses states of which a snapshot would keep only a part. The codecs of eventstore look at the whole type
// before they encode a value, so an empty list, or a nil pointer, of states brings up every fault without a state; the
// pointer keeps the fault's path short. A codec of the user's own answers for itself.
func checkState[S any](codec eventstore.Codec) error {
	if codec != eventstore.Msgpack && codec != eventstore.JSON {
		return nil
	}
	var probe any = &[]S{}
	if reflect.TypeFor[S]().Kind() == reflect.Struct {
		probe = new(*S)
	}
	if _, err := codec.Marshal(probe); err != nil {
		return fmt.Errorf("state %s: %w", reflect.TypeFor[S](), err)
	}
	return nil
}
