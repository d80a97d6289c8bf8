// Package feed shares the reads of all watchers of a view or a saga. One goroutine per feed polls the watched rows, and
// leaves the latest result in the mailbox of each watcher. It never waits for a watcher.
//
// The goroutine polls the rows instead of following a checkpoint. Inline views, redrives, erasures and failovers change
// rows without advancing a checkpoint, and standbys and transaction poolers offer no notifications.
package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The limits of one feed.
const maxKeys, maxWatchers = 10_000, 100_000

const (
	// By default, the pause between two polls is readFactor times the duration of the read, plus deliveryCost for each
	// watcher that got a result. It lies between minPause and maxPause.
	minPause, maxPause = 100 * time.Millisecond, time.Second
	readFactor         = 10
	deliveryCost       = 200 * time.Microsecond

	joinPause   = 5 * time.Millisecond // the shortest time between two reads for new watchers
	readTimeout = 10 * time.Second     // ends a read whose server has vanished
	grace       = 30 * time.Second     // how long a temporary failure is retried before it is reported
	switchGrace = time.Second          // the same for a rebuild, if the watcher has a row that may since have been erased

	// The pause between two calls of Source.Problems is checkFactor times the duration of the call. It lies between
	// minCheck and maxCheck.
	minCheck    = time.Second
	maxCheck    = 30 * time.Second
	checkFactor = 50
	deniedCheck = time.Minute // the pause if the role may not read the store's tables
)

// Pace sets the pause between two polls.
type Pace struct {
	MinPause, DeliveryCost time.Duration
	ReadFactor             time.Duration // a number without a unit
}

// Row is what a read has found for one key.
type Row interface {
	// Content returns a digest of the row. It is empty for the zero value only.
	Content() string
}

// Source reads one view or saga. A feed calls its methods from one goroutine.
type Source[K comparable, R Row] interface {
	// Changes returns the rows whose digests differ from known, which is parallel to keys. A digest in known is empty if
	// the key has a new watcher.
	Changes(ctx context.Context, keys []K, known []string) (map[K]R, Snapshot, error)
	// Problems returns an error for each key whose row is not being kept up to date.
	Problems(ctx context.Context, keys []K) (map[K]error, error)
}

// Lasting marks an error of Source.Changes that needs an operator, although its kind is usually temporary.
type Lasting struct{ Err error }

func (e Lasting) Error() string { return e.Err.Error() }

// Result is the outcome of a read for one key. If the read failed, Row is zero. If both Row and Err are set, the row is
// not being kept up to date.
type Result[R Row] struct {
	Row R
	Err error
	// Cause is equal for errors that have the same cause, and empty if Err is nil.
	Cause string
}

// Hub holds the running feeds. The zero value is ready to use.
type Hub[K comparable, R Row] struct {
	// Pace replaces the default pace, if it is set.
	Pace Pace

	mu    sync.Mutex // also guards the fields of all feeds that watchers change
	feeds map[any]*feed[K, R]
}

// feed polls one source for its watchers.
type feed[K comparable, R Row] struct {
	pace   Pace
	mu     *sync.Mutex
	source Source[K, R]
	wake   chan struct{}
	stop   func()

	// Guarded by mu.
	entries  map[K]*entry[R]
	joined   map[K]struct{} // the keys that got a watcher since the last read began
	watchers int
	reads    int // the number of reads that have begun

	// Used only by run.
	snapshot  Snapshot // of the latest read
	problems  map[K]error
	nextCheck time.Time
}

type entry[R Row] struct {
	row       R      // used only by run
	known     string // the digest of row, or "" until a read has served the latest watcher; used only by run
	delivered bool   // all watchers have row, and nothing else; used only by run
	watchers  map[*watcher[R]]struct{}
}

type watcher[R Row] struct {
	mailbox       chan Result[R]
	joinedAt      int       // the value of feed.reads; the result of that read may be older than the watcher
	digest, cause string    // of the last result in the mailbox
	seen          Snapshot  // of the latest read that counted for this watcher
	behindSince   time.Time // zero unless the reads since then have not covered seen
}

// Join adds a watcher of key to the feed with the comparable id, and starts that feed with source if necessary. results
// holds the latest result that the watcher has not received. Each result comes from a read that began after the call,
// and that covers seen. The caller must call leave once.
func (h *Hub[K, R]) Join(id any, source Source[K, R], key K, seen Snapshot) (results <-chan Result[R], leave func(), err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feeds[id]
	if f == nil {
		f = h.start(id, source)
	}
	e := f.entries[key]
	if f.watchers >= maxWatchers || e == nil && len(f.entries) >= maxKeys {
		return nil, nil, fmt.Errorf("there are %d watchers on %d keys, and the limits are %d and %d: try again later, or add processes: %w",
			f.watchers, len(f.entries), maxWatchers, maxKeys, eventstore.ErrBusy)
	}
	if e == nil {
		e = &entry[R]{watchers: map[*watcher[R]]struct{}{}}
		f.entries[key] = e
	}
	w := &watcher[R]{mailbox: make(chan Result[R], 1), joinedAt: f.reads, seen: seen}
	e.watchers[w], f.joined[key] = struct{}{}, struct{}{}
	f.watchers++
	backoff.Wake(f.wake)
	return w.mailbox, func() {
		h.mu.Lock()
		if delete(e.watchers, w); len(e.watchers) == 0 {
			delete(f.entries, key)
			delete(f.joined, key)
		}
		f.watchers--
		last := f.watchers == 0
		if last {
			delete(h.feeds, id)
		}
		h.mu.Unlock()
		if last {
			f.stop()
		}
	}, nil
}

func (h *Hub[K, R]) start(id any, source Source[K, R]) *feed[K, R] {
	// The reads serve all watchers, so they must not carry the context values of one of them.
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	f := &feed[K, R]{
		pace: cmp.Or(h.Pace, Pace{MinPause: minPause, DeliveryCost: deliveryCost, ReadFactor: readFactor}),
		mu:   &h.mu, source: source, wake: make(chan struct{}, 1), stop: func() { cancel(); running.Wait() },
		entries: map[K]*entry[R]{}, joined: map[K]struct{}{},
	}
	if h.feeds == nil {
		h.feeds = map[any]*feed[K, R]{}
	}
	h.feeds[id] = f
	running.Go(func() { f.run(ctx) })
	return f
}

// run polls all keys until ctx ends. Between two polls, it reads only the keys of new watchers.
func (f *feed[K, R]) run(ctx context.Context) {
	var nextPoll, failingSince time.Time
	var lastCause string
	retry := backoff.Exponential{Min: minPause, Max: maxPause}
	for ctx.Err() == nil {
		began := time.Now()
		all := !began.Before(nextPoll)
		entries := f.begin(all)
		err := f.read(ctx, entries, all)
		if err == nil {
			retry.Reset()
			lastCause = ""
			delivered := f.deliver(entries, Result[R]{}, true)
			if all {
				pause := f.pace.ReadFactor*time.Since(began) + time.Duration(delivered)*f.pace.DeliveryCost
				nextPoll = time.Now().Add(min(max(pause, f.pace.MinPause), maxPause))
			}
			backoff.Sleep(ctx, joinPause)
			backoff.SleepOrWake(ctx, time.Until(nextPoll), f.wake)
			continue
		}
		if !retry.Active() {
			failingSince = began
		}
		// Even a lasting kind of failure must occur twice, because a version can be dropped during a read.
		failure, temporary := classify[R](err)
		if temporary && time.Since(failingSince) >= grace || !temporary && failure.Cause == lastCause {
			f.deliver(entries, failure, true)
		} else if failure.Cause == causeBusy && time.Since(failingSince) >= switchGrace {
			f.deliver(entries, failure, false)
		}
		lastCause, nextPoll = failure.Cause, time.Time{}
		retry.Sleep(ctx)
	}
}

const causeBusy = "busy"

// classify returns the result for a failed read, and reports whether the failure usually ends without an operator.
func classify[R Row](err error) (failure Result[R], temporary bool) {
	if lasting, ok := errors.AsType[Lasting](err); ok {
		return Result[R]{Err: lasting.Err, Cause: err.Error()}, false
	}
	switch {
	case errors.Is(err, eventstore.ErrBusy): // a rebuild, whose text changes with its progress
		return Result[R]{Err: err, Cause: causeBusy}, true
	case pgsql.IsOutage(err), pgsql.IsContention(err), pgsql.Is(err, pgsql.QueryCanceled), errors.Is(err, context.DeadlineExceeded):
		return Result[R]{Err: outage.Mark(err), Cause: "unavailable"}, true
	}
	return Result[R]{Err: err, Cause: err.Error()}, false
}

// begin returns the entries for the next read: all of them, or those with new watchers.
func (f *feed[K, R]) begin(all bool) map[K]*entry[R] {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reads++
	defer clear(f.joined)
	for key := range f.joined {
		f.entries[key].known = ""
	}
	if all {
		return maps.Clone(f.entries)
	}
	entries := map[K]*entry[R]{}
	for key := range f.joined {
		entries[key] = f.entries[key]
	}
	return entries
}

// read updates the rows of entries. If these are all entries, it also updates f.problems when that is due.
func (f *feed[K, R]) read(ctx context.Context, entries map[K]*entry[R], all bool) error {
	if len(entries) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	keys, known := make([]K, 0, len(entries)), make([]string, 0, len(entries))
	for key, e := range entries {
		keys = append(keys, key)
		known = append(known, e.known)
	}
	changed, snapshot, err := f.source.Changes(ctx, keys, known)
	if err != nil {
		return err
	}
	f.snapshot = snapshot
	for key, row := range changed {
		e := entries[key]
		if f.problems[key] != nil && row.Content() != e.row.Content() {
			f.nextCheck = time.Time{} // the problem has probably ended
		}
		e.row, e.known = row, row.Content()
		e.delivered = false
	}
	began := time.Now()
	if !all || began.Before(f.nextCheck) {
		return nil
	}
	if f.problems, err = f.source.Problems(ctx, keys); err == nil {
		f.nextCheck = time.Now().Add(min(max(checkFactor*time.Since(began), minCheck), maxCheck))
	} else if pgsql.Is(err, pgsql.InsufficientPrivilege) { // a role may read views without any privilege in the store
		f.nextCheck, err = time.Now().Add(deniedCheck), nil
	}
	return err
}

// deliver passes the rows of entries to their watchers, or failure if it has an error. Unless toAll is set, it skips
// the watchers that have had no row. It returns the number of watchers for which the result was new.
func (f *feed[K, R]) deliver(entries map[K]*entry[R], failure Result[R], toAll bool) (delivered int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	onlyRows := failure.Err == nil && len(f.problems) == 0 && f.snapshot == Snapshot{}
	for key, e := range entries {
		if onlyRows && e.delivered { // visiting thousands of idle watchers would take longer than the read
			continue
		}
		e.delivered = onlyRows
		result := failure
		if failure.Err == nil {
			if result = (Result[R]{Row: e.row, Err: f.problems[key]}); result.Err != nil {
				result.Cause = result.Err.Error()
			}
		}
		for w := range e.watchers {
			if w.joinedAt != f.reads && (toAll || w.seen != Snapshot{}) && w.offer(result, f.snapshot) {
				delivered++
			}
		}
	}
	return delivered
}

// offer puts the result of a read into the mailbox, and reports whether it did. It skips a result that the watcher has
// already. It withholds a row from a standby that is behind, and reports that if it lasts.
func (w *watcher[R]) offer(result Result[R], read Snapshot) bool {
	switch {
	case result.Row.Content() == "": // the read has failed
	case read.covers(w.seen):
		w.seen, w.behindSince = read, time.Time{}
	case w.behindSince.IsZero():
		w.behindSince = time.Now()
		return false
	case time.Since(w.behindSince) < grace:
		return false
	default:
		result = Result[R]{Err: errBehind, Cause: "behind"}
	}
	if w.digest == result.Row.Content() && w.cause == result.Cause {
		return false
	}
	select {
	case <-w.mailbox:
	default:
	}
	w.mailbox <- result
	w.digest, w.cause = result.Row.Content(), result.Cause
	return true
}
