package eventstoretest

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

// testSizes checks that large events, appends and streams behave like small ones.
func testSizes(t *testing.T, open Open) {
	store := open(t)

	t.Run("event of 1 MB", func(t *testing.T) {
		data := make([]byte, 1<<20)
		random := rand.NewChaCha8([32]byte{1})
		_, _ = random.Read(data) // never fails
		id := newStream("large")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, eventstore.EventData{Type: "large.happened", Data: data}))
		if got := readStream(t, store, id, eventstore.Range{})[0]; !bytes.Equal(got.Data, data) {
			t.Errorf("the payload read back (%d bytes) differs from the one appended", len(got.Data))
		}
	})

	t.Run("500 events in an append", func(t *testing.T) {
		id := newStream("long")
		result := mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("long.happened", 500)...))
		wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{id: 500})
		list := readStream(t, store, id, eventstore.Range{})
		if len(list) != 500 || string(list[499].Data) != "500" {
			t.Errorf("got %d events, want 500 in order", len(list))
		}
	})

	t.Run("longest names", func(t *testing.T) {
		id := eventstore.NewStreamID(strings.Repeat("c", 255), strings.Repeat("i", 256))
		e := event(strings.Repeat("t", 128), "")
		e.Metadata.Tenant = strings.Repeat("t", 255)
		mustAppend(t, store, eventstore.Write{Stream: id, Events: []eventstore.EventData{e}, PartitionKey: strings.Repeat("k", 512)})
		mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, e))
		wantLength(t, store, id, 2)
		wantLogLength(t, store, eventstore.Filter{Categories: []string{id.Category}, Types: []string{e.Type}}, 2)
	})

	t.Run("a stream longer than any page", func(t *testing.T) {
		id := newStream("pages")
		const n = 2500
		for at := 0; at < n; at += 500 {
			mustAppend(t, store, eventstore.To(id, eventstore.Exactly(eventstore.Version(at)), events("pages.happened", 500)...))
		}
		for _, r := range []eventstore.Range{{}, {From: 2}, {Limit: n - 1}, {From: 3, To: n - 3}} {
			want := versionsInRange(n, r)
			got := readStream(t, store, id, r)
			if len(got) != len(want) {
				t.Fatalf("range %+v: got %d events, want %d", r, len(got), len(want))
			}
			for i, e := range got {
				if e.Version != want[i] {
					t.Fatalf("range %+v: got version %d at index %d, want %d", r, e.Version, i, want[i])
				}
			}
		}
		wantLogLength(t, store, eventstore.Filter{Categories: []string{"pages"}}, n)
	})
}

// versionsInRange returns the versions that r selects from a stream of n events.
func versionsInRange(n int, r eventstore.Range) []eventstore.Version {
	var versions []eventstore.Version
	for v := eventstore.Version(1); v <= eventstore.Version(n); v++ {
		if v >= r.From && (r.To == 0 || v <= r.To) && (r.Limit == 0 || len(versions) < r.Limit) {
			versions = append(versions, v)
		}
	}
	return versions
}
