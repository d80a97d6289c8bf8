package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

func testReadAll(t *testing.T, open Open) {
	store := open(t)
	if got := readAll(t, store, eventstore.Position{}, eventstore.Filter{}); len(got) != 0 {
		t.Fatalf("a new store has %d events", len(got))
	}
	// All subtests read these events, which span several categories, types and appends.
	a, b := newStream("ant"), newStream("bee")
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, event("x", "1"), event("y", "2")))
	mustAppend(t, store, eventstore.To(b, eventstore.NoStream, event("x", "3")), eventstore.To(a, eventstore.AnyVersion, event("z", "4")))
	mustAppend(t, store, eventstore.To(b, eventstore.AnyVersion, event("y", "5"), event("x", "6"), event("z", "7")))
	mustAppend(t, store, eventstore.To(newStream("antelope"), eventstore.NoStream, event("xy", "8")))
	all := readAll(t, store, eventstore.Position{}, eventstore.Filter{})
	wantPayloads(t, all, "1", "2", "3", "4", "5", "6", "7", "8")

	t.Run("filters and start positions", func(t *testing.T) {
		categories := [][]string{nil, {}, {"ant"}, {"bee"}, {"ant", "bee"}, {"bee", "ant", "ant"}, {"an"}, {"ANT"}, {""}, {"cat"}}
		types := [][]string{nil, {}, {"x"}, {"y", "z"}, {"xy"}, {"X"}, {""}, {"none"}}
		starts := []eventstore.Position{{}, all[3].Position, all[len(all)-1].Position} // the second is inside an append
		for _, c := range categories {
			for _, ty := range types {
				for _, after := range starts {
					for _, limit := range []int{0, 1, 3} {
						f := eventstore.Filter{Categories: c, Types: ty, Limit: limit}
						want := payloads(applyFilter(all, after, f))
						if got := payloads(readAll(t, store, after, f)); !slices.Equal(got, want) {
							t.Fatalf("after %s, filter %+v: got %q, want %q", after, f, got, want)
						}
					}
				}
			}
		}
	})

	t.Run("beyond the end", func(t *testing.T) {
		end := all[len(all)-1].Position
		for _, after := range []eventstore.Position{end, eventstore.PositionAt(end.Ordinal() + 1000)} {
			if got := readAll(t, store, after, eventstore.Filter{}); len(got) != 0 {
				t.Errorf("after %s: got %d events, want none", after, len(got))
			}
		}
	})

	t.Run("positions between events", func(t *testing.T) {
		for _, e := range all {
			list := readAll(t, store, eventstore.PositionAt(e.Position.Ordinal()-1), eventstore.Filter{Limit: 1})
			if len(list) != 1 || list[0].Position != e.Position {
				t.Errorf("reading from just before %s returned %v, want the event at that position", e.Position, payloads(list))
			}
		}
	})

	t.Run("early break", func(t *testing.T) {
		sequence := store.ReadAll(context.Background(), eventstore.Position{}, eventstore.Filter{})
		for stop := 1; stop <= len(all); stop++ {
			seen := 0
			for e, err := range sequence {
				if err != nil || e.Position != all[seen].Position {
					t.Fatalf("event %d: got position %s and error %v, want the log's order", seen, e.Position, err)
				}
				if seen++; seen == stop {
					break
				}
			}
			if seen != stop {
				t.Errorf("got %d events, want %d", seen, stop)
			}
		}
	})

	t.Run("ranged over twice", func(t *testing.T) {
		sequence := store.ReadAll(context.Background(), eventstore.Position{}, eventstore.Filter{})
		for range 2 {
			wantPayloads(t, collect(t, sequence), payloads(all)...)
		}
	})

	t.Run("negative limit", func(t *testing.T) {
		for e, err := range store.ReadAll(context.Background(), eventstore.Position{}, eventstore.Filter{Limit: -1}) {
			if !errors.Is(err, eventstore.ErrInvalid) || e.Version != 0 {
				t.Errorf("limit -1 yielded %+v, %v, want ErrInvalid", e, err)
			}
		}
	})

	t.Run("appending while reading", func(t *testing.T) {
		seen := 0
		for e, err := range store.ReadAll(context.Background(), eventstore.Position{}, eventstore.Filter{}) {
			if err != nil {
				t.Fatal(err)
			}
			if seen < len(all) && e.Position != all[seen].Position {
				t.Fatalf("event %d: unexpected position %s", seen, e.Position)
			}
			if seen++; seen <= 3 { // appending inside the loop must not block it
				mustAppend(t, store, eventstore.To(a, eventstore.AnyVersion, event("inside", fmt.Sprint(seen))))
			}
		}
		if seen < len(all) || seen > len(all)+3 {
			t.Errorf("got %d events, want %d to %d", seen, len(all), len(all)+3)
		}
	})
}

// applyFilter returns the events of list that ReadAll should yield for after and f.
func applyFilter(list []eventstore.RecordedEvent, after eventstore.Position, f eventstore.Filter) []eventstore.RecordedEvent {
	var out []eventstore.RecordedEvent
	for _, e := range list {
		if e.Position.After(after) && (f.Limit == 0 || len(out) < f.Limit) &&
			(len(f.Categories) == 0 || slices.Contains(f.Categories, e.Stream.Category)) &&
			(len(f.Types) == 0 || slices.Contains(f.Types, e.Type)) {
			out = append(out, e)
		}
	}
	return out
}

// testPages reads streams, categories and the log in pages, with a separate call for each page.
func testPages(t *testing.T, open Open) {
	t.Run("three interleaved streams", func(t *testing.T) { testInterleaved(t, open(t)) })

	t.Run("page boundary inside an append", func(t *testing.T) {
		store := open(t)
		id := newStream("og")
		var list []eventstore.EventData
		for i, name := range []string{"x", "y", "x", "y", "x"} {
			list = append(list, event(name, fmt.Sprint(i+1)))
		}
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, list...))
		wantPayloads(t, readAllInPages(t, store, eventstore.Position{}, eventstore.Filter{Types: []string{"x"}, Limit: 2}), "1", "3", "5")
	})
}

// testInterleaved compares pages with a fixed script, which catches a store whose reads are all wrong in the same way.
func testInterleaved(t *testing.T, store eventstore.Store) {
	streams := map[byte]eventstore.StreamID{'a': newStream("left"), 'b': newStream("right"), 'c': newStream("left")}
	const script = "abcabbcaccba" // the stream of each event, in append order
	for i := range script {
		mustAppend(t, store, eventstore.To(streams[script[i]], eventstore.AnyVersion, event("page.happened", fmt.Sprint(i))))
	}
	wantOf := func(from int, streamKeys string) []string {
		var want []string
		for i := from; i < len(script); i++ {
			if slices.Contains([]byte(streamKeys), script[i]) {
				want = append(want, fmt.Sprint(i))
			}
		}
		return want
	}
	all := readAll(t, store, eventstore.Position{}, eventstore.Filter{})
	if len(all) != len(script) {
		t.Fatalf("the log has %d events, want %d", len(all), len(script))
	}
	starts := []int{0, len(script) / 2, len(script)}
	for _, size := range []int{1, 2, 5} {
		for _, start := range starts {
			after := eventstore.Position{}
			if start > 0 {
				after = all[start-1].Position
			}
			for name, c := range map[string]struct {
				categories []string
				streamKeys string
			}{"all": {nil, "abc"}, "left": {[]string{"left"}, "ac"}, "right": {[]string{"right"}, "b"}} {
				got := payloads(readAllInPages(t, store, after, eventstore.Filter{Categories: c.categories, Limit: size}))
				if want := wantOf(start, c.streamKeys); !slices.Equal(got, want) {
					t.Errorf("%s in pages of %d from %d: got %q, want %q", name, size, start, got, want)
				}
			}
		}
		for key, id := range streams {
			whole := wantOf(0, string(key))
			next := func(last eventstore.RecordedEvent) []eventstore.RecordedEvent {
				return readStream(t, store, id, eventstore.Range{From: last.Version + 1, Limit: size})
			}
			for _, start := range []int{0, len(whole) / 2, len(whole)} {
				got := payloads(readPages(t, eventstore.RecordedEvent{Version: eventstore.Version(start)}, size, next))
				if want := whole[start:]; !slices.Equal(got, want) {
					t.Errorf("stream %c in pages of %d from %d: got %q, want %q", key, size, start, got, want)
				}
			}
		}
	}
}

// readAllInPages reads the log with one ReadAll call per page, like a consumer that resumes from its checkpoint.
func readAllInPages(t *testing.T, store eventstore.AllReader, after eventstore.Position, f eventstore.Filter) []eventstore.RecordedEvent {
	t.Helper()
	return readPages(t, eventstore.RecordedEvent{Position: after}, f.Limit, func(last eventstore.RecordedEvent) []eventstore.RecordedEvent {
		return readAll(t, store, last.Position, f)
	})
}

// readPages calls next with the last event read until it returns an empty page, and returns the events of all pages.
func readPages(t *testing.T, last eventstore.RecordedEvent, limit int, next func(eventstore.RecordedEvent) []eventstore.RecordedEvent) []eventstore.RecordedEvent {
	t.Helper()
	var list []eventstore.RecordedEvent
	for page := next(last); len(page) > 0; page = next(page[len(page)-1]) {
		if len(page) > limit {
			t.Fatalf("a page with limit %d has %d events", limit, len(page))
		}
		if list = append(list, page...); len(list) > 1_000 {
			t.Fatal("paging does not terminate")
		}
	}
	return list
}
