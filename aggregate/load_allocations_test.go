//go:build !race

// The race detector makes sync.Pool drop values, which changes the counts.

package aggregate_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
)

type pointMoved struct{ X, Y int }

func TestLoadAllocatesOnlyInterfaceValues(t *testing.T) {
	if got := allocationsPerFold(t, pointMoved{1, 2}); got > 0.5 {
		t.Errorf("%.1f allocations per struct event, want 0", got)
	}
	if got := allocationsPerFold[any](t, pointMoved{1, 2}); got > 1.5 {
		t.Errorf("%.1f allocations per interface event, want 1", got)
	}
}

// allocationsPerFold returns a load's allocations per event, excluding those of the store.
func allocationsPerFold[E any](t *testing.T, event E) float64 {
	const events = 1000
	store := memory.New(memory.Config{})
	typ := aggregate.Define("point", func(n int, _ E) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[pointMoved]("point.moved")))
	points := aggregate.NewRepository(store, typ)
	if _, err := points.Handle(t.Context(), "1", func(int) ([]E, error) { return slices.Repeat([]E{event}, events), nil }); err != nil {
		t.Fatal(err)
	}
	read := testing.AllocsPerRun(10, func() {
		for range store.ReadStream(t.Context(), typ.Stream("1"), eventstore.Range{}) {
		}
	})
	load := testing.AllocsPerRun(10, func() {
		if got, err := points.Load(t.Context(), "1"); err != nil || got.State != events {
			t.Fatalf("got %+v, %v, want state %d", got, err, events)
		}
	})
	return (load - read) / events
}
