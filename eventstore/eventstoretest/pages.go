package eventstoretest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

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
