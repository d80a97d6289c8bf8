package aggregate

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// snapshotJob is a snapshot that waits to be stored. Its state is already encoded, so later changes cannot affect it.
type snapshotJob struct {
	ctx      context.Context // the command's context, without its cancellation
	stream   eventstore.StreamID
	version  eventstore.Version
	lastID   uuid.UUID // the ID of the event at version
	unusable bool      // delete the stream's existing snapshots first
	erasures uint64    // see stateInfo
	data     []byte
	takenAt  time.Time
	start    time.Time
	// mayRollBack is set if the events were appended in the caller's transaction, so their absence is no failure.
	mayRollBack bool
}

// snapshotQueue stores snapshots in the background, one at a time. Its goroutine runs only while there are jobs, so a
// repository needs no Close method. It is safe for concurrent use.
type snapshotQueue struct {
	limit int
	store func(snapshotJob) bool // reports success; must not panic
	count atomic.Uint64          // the number of snapshots stored so far

	mu      sync.Mutex
	waiting map[eventstore.StreamID]*snapshotJob
	order   []eventstore.StreamID // the keys of waiting, in FIFO order
	running *snapshotJob          // the job that is being stored
	done    chan struct{}         // closed when running has finished
	idle    chan struct{}         // closed when the queue is empty; nil if no goroutine runs
	// stored has the latest snapshot of at most limit streams. oldest lists its keys in eviction order.
	stored map[eventstore.StreamID]storedSnapshot
	oldest []eventstore.StreamID
}

type storedSnapshot struct {
	version  eventstore.Version
	takenAt  time.Time
	sequence uint64 // the queue's count after this snapshot was stored
}

func newSnapshotQueue(limit int, store func(snapshotJob) bool) *snapshotQueue {
	return &snapshotQueue{
		limit: limit, store: store,
		waiting: map[eventstore.StreamID]*snapshotJob{}, stored: map[eventstore.StreamID]storedSnapshot{},
	}
}

// offer enqueues a job, replacing an older one for the same stream. It drops the job and returns false if the queue is
// full. It ignores the job if valid returns false. valid runs under the lock, so drop cannot run between the check and
// the insert.
func (q *snapshotQueue) offer(job snapshotJob, valid func() bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !valid() {
		return true
	}
	if existing := q.waiting[job.stream]; existing != nil {
		if job.version > existing.version || existing.mayRollBack {
			job.unusable = job.unusable || existing.unusable
			*existing = job
		}
		return true
	}
	if len(q.waiting) >= q.limit {
		return false
	}
	q.waiting[job.stream] = &job
	q.order = append(q.order, job.stream)
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.work()
	}
	return true
}

// latest returns the version and time of the stream's newest snapshot that an earlier load could not have seen, or
// version 0. Such a snapshot is still queued, or was stored after the queue's count was countAtLoad.
func (q *snapshotQueue) latest(stream eventstore.StreamID, countAtLoad uint64) (v eventstore.Version, takenAt time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if done := q.stored[stream]; done.sequence > countAtLoad {
		v, takenAt = done.version, done.takenAt
	}
	for _, job := range [...]*snapshotJob{q.running, q.waiting[stream]} {
		if job != nil && job.stream == stream && job.version > v && !job.mayRollBack {
			v, takenAt = job.version, job.takenAt
		}
	}
	return v, takenAt
}

func (q *snapshotQueue) work() {
	for job := q.next(false); job != nil; {
		job = q.next(q.store(*job))
	}
}

// next finishes the running job and returns the next one. It returns nil if the queue is empty, and the goroutine must
// then exit.
func (q *snapshotQueue) next(stored bool) *snapshotJob {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running != nil {
		if stored {
			q.recordStored(q.running)
		}
		close(q.done)
		q.running, q.done = nil, nil
	}
	if len(q.order) == 0 {
		close(q.idle)
		q.idle, q.order = nil, nil
		return nil
	}
	stream := q.order[0]
	q.order = q.order[1:]
	q.running, q.done = q.waiting[stream], make(chan struct{})
	delete(q.waiting, stream)
	return q.running
}

func (q *snapshotQueue) recordStored(job *snapshotJob) {
	if _, known := q.stored[job.stream]; !known {
		if q.oldest = append(q.oldest, job.stream); len(q.oldest) > q.limit {
			delete(q.stored, q.oldest[0])
			q.oldest = q.oldest[1:]
		}
	}
	q.stored[job.stream] = storedSnapshot{job.version, job.takenAt, q.count.Add(1)}
}

func (q *snapshotQueue) drain(ctx context.Context) error {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	return waitFor(ctx, idle)
}

// drop removes the queued job of a stream, and waits for the stream's running job. A nil stream means all streams.
func (q *snapshotQueue) drop(ctx context.Context, stream *eventstore.StreamID) error {
	matches := func(s eventstore.StreamID) bool { return stream == nil || s == *stream }
	q.mu.Lock()
	q.order = slices.DeleteFunc(q.order, matches)
	maps.DeleteFunc(q.waiting, func(s eventstore.StreamID, _ *snapshotJob) bool { return matches(s) })
	for s, existing := range q.stored { // keep the entry, because oldest lists it, but hide it from latest
		if matches(s) {
			existing.sequence = 0
			q.stored[s] = existing
		}
	}
	done := q.done
	if q.running != nil && !matches(q.running.stream) {
		done = nil
	}
	q.mu.Unlock()
	return waitFor(ctx, done)
}

// waitFor waits until c is closed or ctx ends. It returns at once if c is nil.
func waitFor(ctx context.Context, c <-chan struct{}) error {
	if c == nil {
		return nil
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
