package memory_test

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/command/ability"
)

func TestStore(t *testing.T) {
	t.Parallel()
	eventstoretest.Run(t, func(testing.TB) ability.Store { return memory.New(memory.Config{}) }, nil)
}

func TestStoreWithFewPartitions(t *testing.T) {
	t.Parallel()
	eventstoretest.Run(t, func(testing.TB) ability.Store { return memory.New(memory.Config{Partitions: 1}) }, nil)
}

func TestClock(t *testing.T) {
	t.Parallel()
	// The last instant of a day is truncated, not rounded into the next day, and is converted to UTC.
	zone := time.FixedZone("east", 3*60*60)
	now := time.Date(2012, 12, 31, 23, 59, 59, 999_999_999, zone)
	store := memory.New(memory.Config{Clock: func() time.Time { return now }})
	id := eventstore.NewStreamID("a", "1")
	result, err := store.Append(context.Background(), eventstore.To(id, eventstore.NoStream, eventstore.EventData{Type: "x"}))
	want := time.Date(2012, 12, 31, 20, 59, 59, 999_999_000, time.UTC)
	if err != nil || result.RecordedAt != want {
		t.Errorf("RecordedAt = %v (error %v), want %v", result.RecordedAt, err, want)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	a, b := memory.New(memory.Config{}), memory.New(memory.Config{Partitions: 7})
	if a.Partitions() != eventstore.DefaultPartitions || b.Partitions() != 7 {
		t.Errorf("got %d and %d partitions, want the default and 7", a.Partitions(), b.Partitions())
	}
	if a.Epoch() == b.Epoch() {
		t.Error("two stores have the same epoch")
	}
	defer func() {
		if recover() == nil {
			t.Error("a negative number of partitions was accepted")
		}
	}()
	memory.New(memory.Config{Partitions: -1})
}

func TestPositionsHaveGaps(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	id := eventstore.NewStreamID("a", "1")
	var positions []int64
	for range 3 {
		if _, err := store.Append(context.Background(), eventstore.To(id, eventstore.AnyVersion, eventstore.EventData{Type: "x"})); err != nil {
			t.Fatal(err)
		}
	}
	for e, err := range store.ReadAll(context.Background(), eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			t.Fatal(err)
		}
		positions = append(positions, e.Position.Ordinal())
	}
	if len(positions) != 3 || positions[2]-positions[0] == 2 {
		t.Errorf("got positions %v, want three with gaps", positions)
	}
}
