package eventstoretest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// Check reads the whole log and fails the test if it violates any of these invariants:
//   - Positions increase strictly.
//   - Each stream's versions count up from 1 without gaps.
//   - All events of a stream have the same partition key, and the partition of that key.
//   - Event IDs are unique, so the test must not have reused one on purpose.
//   - Times are in UTC, with microsecond precision.
//   - ReadStream returns the same events as ReadAll. With more than 2,000 streams, Check compares the 1,000 longest and
//     an even sample of 1,000 others.
//
// The store must not be written to during the call.
func Check(t testing.TB, store ability.Store) {
	t.Helper()
	violations := findViolations(store)
	const maxShown = 10
	for i, violation := range violations {
		if i == maxShown {
			t.Errorf("invariant violated: … and %d more", len(violations)-maxShown)
			return
		}
		t.Errorf("invariant violated: %v", violation)
	}
}

func findViolations(store ability.Store) []error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	partitions := store.Partitions()
	var violations []error
	violation := func(format string, args ...any) { violations = append(violations, fmt.Errorf(format, args...)) }

	byStream := make(map[eventstore.StreamID][]eventstore.RecordedEvent)
	ids := make(map[uuid.UUID]eventstore.Position)
	var last eventstore.Position
	for e, err := range store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			violation("read the log after %s: %w", last, err)
			return violations
		}
		if !e.Position.After(last) {
			violation("position %s comes after %s", e.Position, last)
		}
		last = e.Position
		if earlier, duplicate := ids[e.ID]; duplicate {
			violation("positions %s and %s have the same id %s", earlier, e.Position, e.ID)
		}
		ids[e.ID] = e.Position
		if want := protocol.PartitionOf(e.PartitionKey, partitions); e.Partition != want {
			violation("position %s: partition %d, but its key %q belongs to %d", e.Position, e.Partition, e.PartitionKey, want)
		}
		if e.RecordedAt.Location() != time.UTC || e.RecordedAt.Nanosecond()%1000 != 0 || e.RecordedAt.IsZero() {
			violation("position %s: time %v is not in whole microseconds and UTC", e.Position, e.RecordedAt)
		}
		streamEvents := byStream[e.Stream]
		if want := eventstore.Version(len(streamEvents) + 1); e.Version != want {
			violation("stream %q: version %d at position %s, want %d", e.Stream, e.Version, e.Position, want)
		}
		if len(streamEvents) > 0 && streamEvents[0].PartitionKey != e.PartitionKey {
			violation("stream %q: partition key changed from %q to %q", e.Stream, streamEvents[0].PartitionKey, e.PartitionKey)
		}
		byStream[e.Stream] = append(streamEvents, e)
	}
	for _, id := range sampleStreams(byStream) {
		want := byStream[id]
		n := 0
		for e, err := range store.ReadStream(ctx, id, eventstore.Range{}) {
			if err != nil {
				violation("read stream %q: %w", id, err)
				break
			}
			if n < len(want) {
				if err := diffEvent(want[n], e); err != nil {
					violation("stream %q version %d differs from the log: %w", id, n+1, err)
				}
			}
			n++
		}
		if n != len(want) {
			violation("stream %q has %d events, the log has %d", id, n, len(want))
		}
	}
	return violations
}

// sampleStreams returns the streams to verify with ReadStream, longest first.
func sampleStreams(byStream map[eventstore.StreamID][]eventstore.RecordedEvent) []eventstore.StreamID {
	const maxStreams = 2_000
	ids := slices.SortedFunc(maps.Keys(byStream), func(a, b eventstore.StreamID) int {
		return cmp.Or(cmp.Compare(len(byStream[b]), len(byStream[a])), cmp.Compare(a.String(), b.String()))
	})
	if len(ids) <= maxStreams {
		return ids
	}
	chosen, rest := ids[:maxStreams/2:maxStreams/2], ids[maxStreams/2:]
	for i := range maxStreams / 2 {
		chosen = append(chosen, rest[i*len(rest)/(maxStreams/2)])
	}
	return chosen
}

// diffEvent returns an error that describes the first difference between two events, or nil if they are equal.
func diffEvent(want, got eventstore.RecordedEvent) error {
	if want.Stream != got.Stream || want.Version != got.Version || want.Position != got.Position {
		return fmt.Errorf("got %q version %d at %s, want %q version %d at %s",
			got.Stream, got.Version, got.Position, want.Stream, want.Version, want.Position)
	}
	if want.Partition != got.Partition || want.PartitionKey != got.PartitionKey {
		return fmt.Errorf("got partition %d for key %q, want %d for %q", got.Partition, got.PartitionKey, want.Partition, want.PartitionKey)
	}
	if !want.RecordedAt.Equal(got.RecordedAt) {
		return fmt.Errorf("recorded at %v, want %v", got.RecordedAt, want.RecordedAt)
	}
	return diffEventData(want.EventData, got.EventData)
}

func diffEventData(want, got eventstore.EventData) error {
	switch {
	case want.ID != got.ID:
		return fmt.Errorf("got ID %s, want %s", got.ID, want.ID)
	case want.Type != got.Type || want.SchemaVersion != got.SchemaVersion || want.ContentType != got.ContentType:
		return fmt.Errorf("got type %q %d %q, want %q %d %q", got.Type, got.SchemaVersion, got.ContentType,
			want.Type, want.SchemaVersion, want.ContentType)
	case want.Flags != got.Flags:
		return fmt.Errorf("got flags %b, want %b", got.Flags, want.Flags)
	case !bytes.Equal(want.Data, got.Data):
		return errors.New("payload differs")
	}
	a, b := want.Metadata, got.Metadata
	if a.Tenant != b.Tenant || a.CorrelationID != b.CorrelationID || a.CausationID != b.CausationID || a.Actor != b.Actor ||
		!maps.Equal(a.Headers, b.Headers) {
		return fmt.Errorf("got metadata %+v, want %+v", b, a)
	}
	return nil
}
