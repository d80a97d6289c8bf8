package eventstoretest

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

func testAppend(t *testing.T, open Open) {
	store := open(t)

	t.Run("no writes", func(t *testing.T) {
		result := mustAppend(t, store)
		if len(result.Versions) != 0 || !result.Token.IsZero() || !result.RecordedAt.IsZero() || result.Repeated {
			t.Errorf("empty append returned %+v, want a zero result", result)
		}
	})

	t.Run("one event with defaults", func(t *testing.T) {
		id := newStream("plain")
		result := mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("plain.happened", "x")))
		got := readStream(t, store, id, eventstore.Range{})
		if len(got) != 1 {
			t.Fatalf("got %d events, want 1", len(got))
		}
		e := got[0]
		if e.Stream != id || e.Version != 1 || e.Position.IsZero() || e.PartitionKey != id.String() {
			t.Errorf("wrong stream, version, position or partition key: %+v", e)
		}
		if e.Type != "plain.happened" || string(e.Data) != "x" || e.SchemaVersion != 1 || e.ContentType != "application/octet-stream" ||
			e.Flags != 0 || e.Metadata.Headers != nil {
			t.Errorf("wrong content or defaults: %+v", e)
		}
		if e.ID.Version() != 7 {
			t.Errorf("ID %s is not a version 7 UUID", e.ID)
		}
		wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{id: 1})
	})

	t.Run("all fields round trip", func(t *testing.T) {
		id := newStream("full")
		given := eventstore.EventData{
			ID: uuid.New(), Type: "full.happened", SchemaVersion: 3, ContentType: "application/json", Data: []byte("{}\x00\xff"), Flags: 1 << 30,
			Metadata: eventstore.Metadata{
				Tenant: "t", CorrelationID: "co", CausationID: "ca", Actor: "ac",
				Headers: map[string]string{eventstore.HeaderTraceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "": "empty name", "empty": ""},
			},
		}
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, given))
		if err := diffEventData(given, readStream(t, store, id, eventstore.Range{})[0].EventData); err != nil {
			t.Error(err)
		}
	})

	t.Run("unknown and negative flags are preserved", func(t *testing.T) {
		id := newStream("flags")
		e := event("flags.set", "")
		e.Flags = -1
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, e))
		if got := readStream(t, store, id, eventstore.Range{})[0]; got.Flags != -1 || len(got.Data) != 0 {
			t.Errorf("got flags %d and payload %q, want -1 and no payload", got.Flags, got.Data)
		}
	})

	t.Run("event order is preserved", func(t *testing.T) {
		id := newStream("several")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("several.happened", 3)...))
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(3), events("several.happened", 2)...))
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1", "2", "3", "1", "2")
	})

	t.Run("result matches the stored events", func(t *testing.T) {
		before := time.Now().Add(-time.Hour)
		a, b := newStream("times"), newStream("times")
		result := mustAppend(t, store,
			eventstore.To(a, eventstore.NoStream, events("times.happened", 2)...), eventstore.To(b, eventstore.NoStream, event("times.happened", "3")))
		if result.RecordedAt.Location() != time.UTC || result.RecordedAt.Before(before) {
			t.Errorf("RecordedAt = %v, want a recent time in UTC", result.RecordedAt)
		}
		for _, e := range append(readStream(t, store, a, eventstore.Range{}), readStream(t, store, b, eventstore.Range{})...) {
			if !e.RecordedAt.Equal(result.RecordedAt) {
				t.Errorf("the result has RecordedAt %v, but stream %q has %v", result.RecordedAt, e.Stream, e.RecordedAt)
			}
		}
		wantToken(t, store, result, a, b)
	})

	t.Run("partition key", func(t *testing.T) {
		a, b, key := newStream("keyed"), newStream("keyed"), "order-"+uuid.NewString()
		result := mustAppend(t, store,
			eventstore.Write{Stream: a, Events: events("keyed.happened", 1), PartitionKey: key},
			eventstore.Write{Stream: b, Events: events("keyed.happened", 1), PartitionKey: key})
		mustAppend(t, store, eventstore.Write{Stream: a, Expected: eventstore.Exactly(1), Events: events("keyed.happened", 1), PartitionKey: "other"})
		mustAppend(t, store, eventstore.To(b, eventstore.AnyVersion, events("keyed.happened", 1)...))
		for _, e := range append(readStream(t, store, a, eventstore.Range{}), readStream(t, store, b, eventstore.Range{})...) {
			if e.PartitionKey != key {
				t.Errorf("%q version %d has partition key %q, want that of the stream's first event", e.Stream, e.Version, e.PartitionKey)
			}
		}
		if n := len(result.Token.Marks()); n != 1 {
			t.Errorf("got %d marks for two streams with one partition key, want 1", n)
		}
	})

	t.Run("a check does not set the partition key", func(t *testing.T) {
		id := newStream("checked")
		mustAppend(t, store, eventstore.Write{Stream: id, Expected: eventstore.NoStream, PartitionKey: "first"})
		mustAppend(t, store, eventstore.Write{Stream: id, Events: events("checked.happened", 1), PartitionKey: "second"})
		if got := readStream(t, store, id, eventstore.Range{})[0].PartitionKey; got != "second" {
			t.Errorf("got partition key %q, want that of the first write with events", got)
		}
	})

	t.Run("a read does not constrain later appends", func(t *testing.T) {
		id := newStream("next")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("next.happened", "1")))
		readStream(t, store, id, eventstore.Range{})
		mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, event("next.happened", "2")))
		mustAppend(t, store, eventstore.To(newStream("next"), eventstore.NoStream, event("next.happened", "unrelated")))
	})
}

func wantVersions(t *testing.T, result eventstore.AppendResult, want map[eventstore.StreamID]eventstore.Version) {
	t.Helper()
	if !maps.Equal(result.Versions, want) {
		t.Errorf("got versions %v, want %v", result.Versions, want)
	}
}

func wantPayloads(t *testing.T, list []eventstore.RecordedEvent, want ...string) {
	t.Helper()
	if got := payloads(list); !slices.Equal(got, want) {
		t.Fatalf("got payloads %q, want %q", got, want)
	}
}

// wantToken checks that the result's token covers exactly the given streams, each up to its last appended event.
func wantToken(t *testing.T, store ability.Store, result eventstore.AppendResult, streams ...eventstore.StreamID) {
	t.Helper()
	var marks []eventstore.Mark
	for _, id := range streams {
		list := readStream(t, store, id, eventstore.Range{To: result.Versions[id]})
		last := list[len(list)-1]
		marks = append(marks, eventstore.Mark{
			Partition: last.Partition, Position: last.Position, Streams: []uint32{protocol.StreamHash(id)},
		})
	}
	want := eventstore.MakeToken(result.Token.Epoch(), marks...)
	if result.Token.String() != want.String() {
		t.Errorf("token has marks %v, want %v", result.Token.Marks(), want.Marks())
	}
	if store.Epoch() != result.Token.Epoch() {
		t.Errorf("token has epoch %s, want the store's epoch %s", result.Token.Epoch(), store.Epoch())
	}
}

func testSeveralStreams(t *testing.T, open Open) {
	store := open(t)

	t.Run("positions follow the order of the writes", func(t *testing.T) {
		// The stream IDs are deliberately unsorted.
		z, a, m := newStream("z"), newStream("a"), newStream("m")
		result := mustAppend(t, store,
			eventstore.To(z, eventstore.NoStream, event("x", "1"), event("x", "2")),
			eventstore.Check(newStream("none"), eventstore.NoStream),
			eventstore.To(a, eventstore.NoStream, event("x", "3")),
			eventstore.To(m, eventstore.AnyVersion, event("x", "4"), event("x", "5")))
		got := readAll(t, store, eventstore.Position{}, eventstore.Filter{Categories: []string{"z", "a", "m"}})
		wantPayloads(t, got, "1", "2", "3", "4", "5")
		wantToken(t, store, result, z, a, m)
	})

	t.Run("all kinds of expected version", func(t *testing.T) {
		streams := make([]eventstore.StreamID, 5)
		for i := range streams {
			streams[i] = newStream("mixed")
			if i > 0 {
				mustAppend(t, store, eventstore.To(streams[i], eventstore.NoStream, events("mixed.before", i)...))
			}
		}
		result := mustAppend(t, store,
			eventstore.To(streams[4], eventstore.AnyVersion, events("mixed.after", 2)...),
			eventstore.Check(streams[3], eventstore.StreamExists),
			eventstore.To(streams[0], eventstore.NoStream, events("mixed.after", 1)...),
			eventstore.To(streams[2], eventstore.StreamExists, events("mixed.after", 1)...),
			eventstore.To(streams[1], eventstore.Exactly(1), events("mixed.after", 3)...))
		wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{
			streams[0]: 1, streams[1]: 4, streams[2]: 3, streams[3]: 3, streams[4]: 6,
		})
		wantToken(t, store, result, streams[0], streams[1], streams[2], streams[4])
	})

	t.Run("one conflict rejects all writes", func(t *testing.T) {
		for wrong := range 3 {
			t.Run(fmt.Sprint("at ", wrong), func(t *testing.T) {
				writes := make([]eventstore.Write, 3)
				for i := range writes {
					writes[i] = eventstore.To(newStream("refused"), eventstore.NoStream, events("refused.happened", 2)...)
				}
				writes[wrong].Expected = eventstore.Exactly(7)
				wantConflict(t, store, writes[wrong].Stream, eventstore.Exactly(7), 0, writes...)
				for _, w := range writes {
					wantLength(t, store, w.Stream, 0)
				}
			})
		}
	})

	t.Run("fifty streams", func(t *testing.T) {
		var writes []eventstore.Write
		want := map[eventstore.StreamID]eventstore.Version{}
		var ids []eventstore.StreamID
		for i := range 50 {
			id := newStream("many")
			ids = append(ids, id)
			want[id] = eventstore.Version(i%3 + 1)
			writes = append(writes, eventstore.To(id, eventstore.NoStream, events("many.happened", i%3+1)...))
		}
		result := mustAppend(t, store, writes...)
		wantVersions(t, result, want)
		wantToken(t, store, result, ids...)
	})
}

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
