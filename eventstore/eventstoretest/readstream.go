package eventstoretest

import (
	"context"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

func testReadStream(t *testing.T, open Open) {
	store := open(t)
	const n = 7
	id, neighbour := newStream("read"), newStream("read")
	for i := range n { // interleave the events with those of another stream
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(eventstore.Version(i)), event("read.happened", fmt.Sprint(i+1))))
		mustAppend(t, store, eventstore.To(neighbour, eventstore.AnyVersion, event("read.happened", "neighbour")))
	}

	t.Run("ranges", func(t *testing.T) {
		for from := eventstore.Version(0); from <= n+2; from++ {
			for to := eventstore.Version(0); to <= n+2; to++ {
				for _, limit := range []int{0, 1, 2, 3, n, n + 1} {
					r := eventstore.Range{From: from, To: to, Limit: limit}
					want := versionsInRange(n, r)
					got := readStream(t, store, id, r)
					if len(got) != len(want) {
						t.Fatalf("range %+v: got %d events, want %d", r, len(got), len(want))
					}
					for i, e := range got {
						if e.Version != want[i] || string(e.Data) != fmt.Sprint(want[i]) || e.Stream != id {
							t.Fatalf("range %+v: got %q version %d at index %d, want version %d", r, e.Stream, e.Version, i, want[i])
						}
					}
				}
			}
		}
	})

	t.Run("positions increase with versions", func(t *testing.T) {
		var last eventstore.Position
		for _, e := range readStream(t, store, id, eventstore.Range{}) {
			if !e.Position.After(last) {
				t.Errorf("version %d has position %s, want it after %s", e.Version, e.Position, last)
			}
			last = e.Position
		}
	})

	t.Run("missing stream", func(t *testing.T) {
		for _, r := range []eventstore.Range{{}, {From: 3}, {To: 3}, {Limit: 3}} {
			if got := readStream(t, store, newStream("missing"), r); len(got) != 0 {
				t.Errorf("range %+v: got %d events, want none", r, len(got))
			}
		}
	})

	t.Run("stream ID must match exactly", func(t *testing.T) {
		for _, other := range []eventstore.StreamID{
			eventstore.NewStreamID(id.Category, id.ID+"x"), eventstore.NewStreamID(id.Category, id.ID[:len(id.ID)-1]),
			eventstore.NewStreamID(id.Category+"x", id.ID), eventstore.NewStreamID("READ", id.ID), eventstore.NewStreamID(id.Category, id.ID+" "),
		} {
			wantLength(t, store, other, 0)
		}
	})

	t.Run("negative bounds", func(t *testing.T) {
		for _, r := range []eventstore.Range{{From: -1}, {To: -1}, {Limit: -1}} {
			wantOneError(t, fmt.Sprintf("range %+v", r), store.ReadStream(context.Background(), id, r), eventstore.ErrInvalid)
		}
	})

	t.Run("early break", func(t *testing.T) {
		sequence := store.ReadStream(context.Background(), id, eventstore.Range{})
		for stop := 1; stop <= n; stop++ { // reuse the iterator, which must restart each time
			seen := 0
			for e, err := range sequence {
				if err != nil {
					t.Fatal(err)
				}
				if seen++; e.Version != eventstore.Version(seen) {
					t.Fatalf("got version %d, want %d", e.Version, seen)
				}
				if seen == stop {
					break
				}
			}
			if seen != stop {
				t.Errorf("got %d events, want %d", seen, stop)
			}
		}
	})

	t.Run("appending while reading", func(t *testing.T) {
		id := newStream("grows")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("grows.happened", 3)...))
		seen := 0
		for e, err := range store.ReadStream(context.Background(), id, eventstore.Range{To: 3}) {
			if err != nil {
				t.Fatal(err)
			}
			mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, event("grows.happened", "inside")))
			if seen++; e.Version != eventstore.Version(seen) {
				t.Fatalf("got version %d, want %d", e.Version, seen)
			}
		}
		if got := len(readStream(t, store, id, eventstore.Range{})); seen != 3 || got != 6 {
			t.Errorf("saw %d, stored %d; want 3 and 6", seen, got)
		}
	})
}
