package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

// Reading is the read function of a [Watcher]. It returns the events that follow after, and the position at which to
// continue. If no events are available yet, it returns none and the same position.
type Reading func(ctx context.Context, after eventstore.Position) (events []eventstore.RecordedEvent, next eventstore.Position, err error)

// ReadingAll returns a Reading that calls ReadAll with the filter f.
func ReadingAll(store eventstore.AllReader, f eventstore.Filter) Reading {
	return func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
		var list []eventstore.RecordedEvent
		for e, err := range store.ReadAll(ctx, after, f) {
			if err != nil {
				return nil, after, err
			}
			list, after = append(list, e), e.Position
		}
		return list, after, nil
	}
}

// ReadingPages returns a Reading that calls ReadPage, and calls Wait at the end of the log.
func ReadingPages(log Log, f eventstore.Filter, limit int) Reading {
	return func(ctx context.Context, after eventstore.Position) ([]eventstore.RecordedEvent, eventstore.Position, error) {
		page, err := log.ReadPage(ctx, after, f, limit)
		if err != nil {
			return nil, after, err
		}
		if !page.Through.After(after) {
			return nil, after, log.Wait(ctx, after)
		}
		return page.Events, page.Through, nil
	}
}

// Watcher runs readers during concurrent writes, and compares the events that each one saw with the final log. It
// retains no payloads, so that long runs fit in memory. It is safe for concurrent use.
type Watcher struct {
	mu      sync.Mutex
	readers []*reader
	wg      sync.WaitGroup
}

// NewWatcher returns a watcher without readers.
func NewWatcher() *Watcher { return &Watcher{} }

type reader struct {
	name    string
	selects func(eventstore.RecordedEvent) bool

	mu    sync.Mutex
	seen  []eventRef
	after eventstore.Position
	err   error
}

// eventRef identifies an event and its location, without the payload.
type eventRef struct {
	id       uuid.UUID
	stream   eventstore.StreamID
	version  eventstore.Version
	position eventstore.Position
}

func refOf(e eventstore.RecordedEvent) eventRef {
	return eventRef{e.ID, e.Stream, e.Version, e.Position}
}

// Watch starts a reader at the beginning of the log. The reader calls read until ctx ends, like a consumer that commits
// its checkpoint after each call. [Watcher.Finish] waits for it.
func (w *Watcher) Watch(ctx context.Context, name string, read Reading) {
	w.WatchFiltered(ctx, name, read, func(eventstore.RecordedEvent) bool { return true })
}

// WatchFiltered is like [Watcher.Watch], but expects the reader to see only the events for which selects returns true.
func (w *Watcher) WatchFiltered(ctx context.Context, name string, read Reading, selects func(eventstore.RecordedEvent) bool) {
	r := &reader{name: name, selects: selects}
	w.mu.Lock()
	w.readers = append(w.readers, r)
	w.mu.Unlock()
	w.wg.Go(func() {
		for ctx.Err() == nil {
			list, next, err := read(ctx, r.after)
			if err != nil {
				if ctx.Err() == nil {
					r.mu.Lock()
					r.err = errors.Join(r.err, err)
					r.mu.Unlock()
				}
				return
			}
			r.mu.Lock()
			for _, e := range list {
				r.seen = append(r.seen, refOf(e))
			}
			if next.Before(r.after) {
				r.err = errors.Join(r.err, fmt.Errorf("position went back from %s to %s", r.after, next))
			}
			idle := next == r.after
			r.after = next
			r.mu.Unlock()
			if idle {
				backoff.Sleep(ctx, time.Millisecond)
			}
		}
	})
}

// Finish waits until every reader has reached the end of finalLog, stops the readers, and returns a report for each.
// finalLog is the whole log in position order, so all writes must have finished. stop must cancel the readers' context.
// If ctx ends first, the reports cover the events seen so far.
func (w *Watcher) Finish(ctx context.Context, stop context.CancelFunc, finalLog []eventstore.RecordedEvent) []Report {
	w.mu.Lock()
	readers := slices.Clone(w.readers)
	w.mu.Unlock()
	for _, r := range readers {
		for ctx.Err() == nil && !r.finished(finalLog) {
			backoff.Sleep(ctx, time.Millisecond)
		}
	}
	stop()
	w.wg.Wait()
	reports := make([]Report, len(readers))
	for i, r := range readers {
		reports[i] = r.report(finalLog)
	}
	return reports
}

// finished reports whether the reader has failed or has passed the last event that it selects.
func (r *reader) finished(finalLog []eventstore.RecordedEvent) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return true
	}
	for _, e := range slices.Backward(finalLog) {
		if r.selects(e) {
			return !r.after.Before(e.Position)
		}
	}
	return true
}

// Report compares the events that one reader saw with the final log.
type Report struct {
	Name string
	// Events is the number of events that the reader should have seen. Seen is the number that it saw.
	Events, Seen int
	// Lost counts events that were never seen, and Doubled counts duplicates. Reordered counts events that were seen
	// after a higher position, or after a higher version of their stream. Unknown counts events that were not expected,
	// or whose stream, version or position differs from the final log.
	Lost, Doubled, Reordered, Unknown int
	// First describes the first fault.
	First string
	// Err holds the reader's errors: a failed read, or a position that moved backward.
	Err error
}

// Clean reports whether the reader saw each event once and in order.
func (r Report) Clean() bool {
	return r.Lost == 0 && r.Doubled == 0 && r.Reordered == 0 && r.Unknown == 0 && r.Err == nil
}

// String returns the counts and the first fault on one line.
func (r Report) String() string {
	text := fmt.Sprintf("reader %q: %d of %d events; lost %d, doubled %d, reordered %d, unknown %d",
		r.Name, r.Seen, r.Events, r.Lost, r.Doubled, r.Reordered, r.Unknown)
	if r.First != "" {
		text += "; first: " + r.First
	}
	if r.Err != nil {
		text += "; error: " + r.Err.Error()
	}
	return text
}

func (r *reader) report(finalLog []eventstore.RecordedEvent) Report {
	report := Report{Name: r.name, Seen: len(r.seen), Err: r.err}
	fault := func(count *int, kind string, s eventRef) {
		if *count++; report.First == "" {
			report.First = fmt.Sprintf("%s: stream %q version %d at %s", kind, s.stream, s.version, s.position)
		}
	}
	want := make(map[uuid.UUID]eventRef, len(finalLog))
	for _, e := range finalLog {
		if r.selects(e) {
			want[e.ID] = refOf(e)
		}
	}
	report.Events = len(want)
	seen := make(map[uuid.UUID]bool, len(r.seen))
	versions := make(map[eventstore.StreamID]eventstore.Version)
	var last eventstore.Position
	for _, s := range r.seen {
		if seen[s.id] {
			fault(&report.Doubled, "doubled", s)
			continue
		}
		seen[s.id] = true
		if want[s.id] != s {
			fault(&report.Unknown, "unknown", s)
			continue
		}
		if !s.position.After(last) || s.version <= versions[s.stream] {
			fault(&report.Reordered, "reordered", s)
		}
		last, versions[s.stream] = s.position, s.version
	}
	for _, e := range finalLog {
		if r.selects(e) && !seen[e.ID] {
			fault(&report.Lost, "lost", refOf(e))
		}
	}
	return report
}
