package memory

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// ReadStream yields the events of one stream; see [eventstore.StreamReader]. It omits events that are appended after
// the loop begins.
func (s *Store) ReadStream(
	ctx context.Context, id eventstore.StreamID, r eventstore.Range,
) iter.Seq2[eventstore.RecordedEvent, error] {
	return covered.Stream(ctx, s.epoch, func(yield func(eventstore.RecordedEvent, error) bool) {
		if err := errors.Join(id.Validate(), r.Validate()); err != nil {
			yield(eventstore.RecordedEvent{}, err)
			return
		}
		from := max(r.From, s.periodStart(ctx, s, id))
		log, indexes := s.streamView(id)
		if r.To > 0 && int64(r.To) < int64(len(indexes)) {
			indexes = indexes[:r.To]
		}
		if from > 1 {
			indexes = indexes[min(int64(from-1), int64(len(indexes))):]
		}
		if r.Limit > 0 && r.Limit < len(indexes) {
			indexes = indexes[:r.Limit]
		}
		if len(indexes) == 0 {
			failIfDone(ctx, "read stream", yield)
			return
		}
		for _, i := range indexes {
			if failIfDone(ctx, "read stream", yield) || !yield(cloneEvent(log[i]), nil) {
				return
			}
		}
	})
}

// ReadAll yields the events of the log; see [eventstore.AllReader]. It omits events that are appended after the loop
// begins.
func (s *Store) ReadAll(
	ctx context.Context, after eventstore.Position, f eventstore.Filter,
) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		if err := f.Validate(); err != nil {
			yield(eventstore.RecordedEvent{}, err)
			return
		}
		if failIfDone(ctx, "read log", yield) {
			return
		}
		yielded := 0
		for _, e := range s.eventsAfter(after) {
			if !matches(f, e) {
				continue
			}
			if failIfDone(ctx, "read log", yield) || !yield(cloneEvent(e), nil) {
				return
			}
			if yielded++; yielded == f.Limit {
				return
			}
		}
	}
}

// failIfDone reports whether ctx is done, and if so yields its error.
func failIfDone(ctx context.Context, operation string, yield func(eventstore.RecordedEvent, error) bool) bool {
	if err := ctx.Err(); err != nil {
		yield(eventstore.RecordedEvent{}, fmt.Errorf("memory: %s: %w", operation, err))
		return true
	}
	return false
}

// streamView returns the current log and the indexes of a stream's events in it. Both may be read without s.mu.
func (s *Store) streamView(id eventstore.StreamID) (log []eventstore.RecordedEvent, indexes []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[id]; st != nil {
		return s.log, st.indexes
	}
	return nil, nil
}

// eventsAfter returns the events that currently follow position p.
func (s *Store) eventsAfter(p eventstore.Position) []eventstore.RecordedEvent {
	s.mu.Lock()
	log := s.log
	s.mu.Unlock()
	start, _ := slices.BinarySearchFunc(log, p, func(e eventstore.RecordedEvent, p eventstore.Position) int {
		if e.Position.After(p) {
			return 1
		}
		return -1
	})
	return log[start:]
}

// lastPosition returns the position of the last event, or the zero Position if the log is empty.
func (s *Store) lastPosition() eventstore.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.log); n > 0 {
		return s.log[n-1].Position
	}
	return eventstore.Position{}
}

func matches(f eventstore.Filter, e eventstore.RecordedEvent) bool {
	return (len(f.Categories) == 0 || slices.Contains(f.Categories, e.Stream.Category)) &&
		upcast.Selects(f.Types, e.Type, e.Metadata.Headers)
}

// Log reads the store's events in pages and waits for new ones, as consumers do.
type Log struct{ store *Store }

// ReadPage returns up to limit events that follow the position after and match f. It ignores f.Limit. Page.Through is
// the position up to which the page is complete. If it equals after, there are no new events; see [Log.Wait].
//
// ReadPage returns an [*eventstore.HistoryError] if after is beyond the end of the log, because such a position must
// come from another store.
func (l *Log) ReadPage(
	ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int,
) (eventstore.Page, error) {
	if err := l.checkRead(ctx, after, f, limit); err != nil {
		return eventstore.Page{}, err
	}
	page, size := eventstore.Page{Through: after}, 0
	for _, e := range l.store.eventsAfter(after) {
		if matches(f, e) {
			if len(page.Events) == limit || f.PageBytes > 0 && size >= f.PageBytes {
				break
			}
			page.Events = append(page.Events, cloneEvent(e))
			size += pagesize.Of(&e)
		}
		page.Through = e.Position
	}
	return page, nil
}

// ReadSequence reads a page of the events of one partition key, given as sequence. An event's partition key defaults to
// its stream ID. The page holds up to limit events in (after, upTo] that match f, in position order. If upTo is zero or
// beyond the end of the log, the end of the log is used. ReadSequence ignores f.Limit.
func (l *Log) ReadSequence(
	ctx context.Context, partition int, sequence string, after, upTo eventstore.Position, f eventstore.Filter, limit int,
) (eventstore.Page, error) {
	if sequence == "" {
		return eventstore.Page{}, &eventstore.InvalidError{Field: "sequence", Reason: "is empty", Remedy: "give the partition key of an event"}
	}
	if err := l.checkRead(ctx, after, f, limit); err != nil {
		return eventstore.Page{}, err
	}
	if end := l.store.lastPosition(); upTo.IsZero() || upTo.After(end) {
		upTo = end
	}
	page, size := eventstore.Page{Through: after}, 0
	for _, e := range l.store.eventsAfter(after) {
		if e.Position.After(upTo) {
			break
		}
		if e.Partition == partition && e.PartitionKey == sequence && matches(f, e) {
			page.Events = append(page.Events, cloneEvent(e))
			size += pagesize.Of(&e)
		}
		if page.Through = e.Position; len(page.Events) == limit || f.PageBytes > 0 && size >= f.PageBytes {
			return page, nil
		}
	}
	if upTo.After(page.Through) {
		page.Through = upTo
	}
	return page, nil
}

func (l *Log) checkRead(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) error {
	if limit < 1 {
		return &eventstore.InvalidError{
			Field: "limit", Value: strconv.Itoa(limit), Reason: "is not positive", Remedy: "ask for at least one event",
		}
	}
	if err := f.Validate(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: read page: %w", err)
	}
	if end := l.store.lastPosition(); after.After(end) {
		return &eventstore.HistoryError{
			Reason: fmt.Sprintf("position %s lies beyond the end of the log at %s", after, end),
			Remedy: "an in-memory store starts empty: read from the zero Position",
		}
	}
	return nil
}

// Wait blocks until the log has an event beyond the position after. If ctx ends first, Wait returns its error.
func (l *Log) Wait(ctx context.Context, after eventstore.Position) error {
	for {
		grown := l.store.grown.After(l.store.grown.Generation())
		if l.store.lastPosition().After(after) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("memory: wait: %w", ctx.Err())
		case <-grown:
		}
	}
}
