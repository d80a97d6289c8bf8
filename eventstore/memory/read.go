package memory

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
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

func matches(f eventstore.Filter, e eventstore.RecordedEvent) bool {
	return (len(f.Categories) == 0 || slices.Contains(f.Categories, e.Stream.Category)) &&
		upcast.Selects(f.Types, e.Type, e.Metadata.Headers)
}
