package eventstoretest

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// corruptStore alters the events that ReadAll (log) and ReadStream (stream) yield.
type corruptStore struct {
	*memory.Store
	log, stream func([]eventstore.RecordedEvent) []eventstore.RecordedEvent
}

func alterEvents(
	in iter.Seq2[eventstore.RecordedEvent, error], change func([]eventstore.RecordedEvent) []eventstore.RecordedEvent,
) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		var list []eventstore.RecordedEvent
		for e, err := range in {
			if err != nil {
				yield(e, err)
				return
			}
			list = append(list, e)
		}
		if change != nil {
			list = change(list)
		}
		for _, e := range list {
			if !yield(e, nil) {
				return
			}
		}
	}
}

func (s corruptStore) ReadAll(ctx context.Context, p eventstore.Position, f eventstore.Filter) iter.Seq2[eventstore.RecordedEvent, error] {
	return alterEvents(s.Store.ReadAll(ctx, p, f), s.log)
}

func (s corruptStore) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return alterEvents(s.Store.ReadStream(ctx, id, r), s.stream)
}

func TestCheckFindsFaults(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	for _, id := range []string{"1", "2", "1"} {
		mustAppend(t, store, eventstore.To(eventstore.NewStreamID("a", id), eventstore.AnyVersion, events("x", 2)...))
	}
	if violations := findViolations(store); len(violations) != 0 {
		t.Fatalf("a correct store has violations: %v", violations)
	}
	type list = []eventstore.RecordedEvent
	at := func(i int, change func(*eventstore.RecordedEvent)) func(list) list {
		return func(l list) list {
			if i < len(l) {
				change(&l[i])
			}
			return l
		}
	}
	tests := []struct {
		name        string
		log, stream func(list) list
		want        string
	}{
		{"missing from the log", func(l list) list { return append(l[:1], l[2:]...) }, nil, "version 3"},
		{"last event missing from the log", func(l list) list { return l[:len(l)-1] }, nil, "the log has 3"},
		{"duplicated in the log", func(l list) list { return append(l, l[len(l)-1]) }, nil, "comes after"},
		{"order", func(l list) list { l[0], l[1] = l[1], l[0]; return l }, nil, "comes after"},
		{"version", at(1, func(e *eventstore.RecordedEvent) { e.Version = 7 }), nil, "version 7"},
		{"partition", at(0, func(e *eventstore.RecordedEvent) { e.Partition++ }), nil, "belongs to"},
		{"key changes", at(1, func(e *eventstore.RecordedEvent) {
			e.PartitionKey, e.Partition = "k", protocol.PartitionOf("k", 64)
		}), nil, "partition key"},
		{"id", at(1, func(e *eventstore.RecordedEvent) { e.ID = uuid.Nil }), nil, "differs"},
		{"time", at(1, func(e *eventstore.RecordedEvent) { e.RecordedAt = e.RecordedAt.Add(time.Nanosecond) }), nil, "microseconds"},
		{"zone", at(1, func(e *eventstore.RecordedEvent) { e.RecordedAt = e.RecordedAt.In(time.FixedZone("x", 60)) }), nil, "UTC"},
		{"missing from the stream", nil, func(l list) list { return l[:len(l)-1] }, "events, the log has"},
		{"extra event in the stream", nil, func(l list) list { return append(l, l[0]) }, "events, the log has"},
		{"payload", nil, at(0, func(e *eventstore.RecordedEvent) { e.Data = []byte("other") }), "payload differs"},
		{"metadata", nil, at(0, func(e *eventstore.RecordedEvent) { e.Metadata.Actor = "x" }), "metadata"},
		{"flags", nil, at(0, func(e *eventstore.RecordedEvent) { e.Flags = 4 }), "flags"},
		{"type", nil, at(0, func(e *eventstore.RecordedEvent) { e.Type = "other" }), "type"},
		{"position", nil, at(0, func(e *eventstore.RecordedEvent) { e.Position = eventstore.PositionAt(99) }), "differs"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			violations := findViolations(corruptStore{store, tt.log, tt.stream})
			for _, violation := range violations {
				if strings.Contains(violation.Error(), tt.want) {
					return
				}
			}
			t.Errorf("got violations %v, want one that contains %q", violations, tt.want)
		})
	}
}

func TestCheckFindsDuplicateID(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	one := eventstore.EventData{ID: uuid.New(), Type: "x"}
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("b", "1"), eventstore.AnyVersion, one))
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("b", "2"), eventstore.AnyVersion, one))
	if violations := findViolations(store); len(violations) != 1 || !strings.Contains(violations[0].Error(), "same id") {
		t.Errorf("got violations %v, want one duplicate ID", violations)
	}
}

func TestCheckSamplesManyStreams(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	for i := range 5_000 {
		mustAppend(t, store, eventstore.To(eventstore.NewStreamID("a", fmt.Sprint(i)), eventstore.AnyVersion, events("x", 1+i/4_900)...))
	}
	read := map[eventstore.StreamID]bool{}
	record := func(l []eventstore.RecordedEvent) []eventstore.RecordedEvent { read[l[0].Stream] = true; return l }
	if violations := findViolations(corruptStore{Store: store, stream: record}); len(violations) != 0 {
		t.Errorf("a correct store has violations: %v", violations)
	}
	long := 0
	for id := range read {
		if n, err := strconv.Atoi(id.ID); err == nil && n >= 4_900 {
			long++
		}
	}
	if len(read) != 2_000 || long != 100 {
		t.Errorf("read %d streams including %d of the longest, want 2000 and 100", len(read), long)
	}
}
