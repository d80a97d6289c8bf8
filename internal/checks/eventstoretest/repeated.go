package eventstoretest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// eventsWithIDs returns n events with caller-supplied IDs.
func eventsWithIDs(n int) []eventstore.EventData {
	list := events("owned.happened", n)
	for i := range list {
		list[i].ID = uuid.New()
	}
	return list
}

// wantRepeatedResult checks that got, the result of a retry, equals first except that Repeated is set.
func wantRepeatedResult(t *testing.T, first, got eventstore.AppendResult) {
	t.Helper()
	if !got.Repeated || got.Token.String() != first.Token.String() || !got.RecordedAt.Equal(first.RecordedAt) {
		t.Errorf("the retry returned %+v, want %+v marked as repeated", got, first)
	}
	wantVersions(t, got, first.Versions)
}

// testRepeated checks that a retried append is recognized by its event IDs and returns the original result.
func testRepeated(t *testing.T, open Open) {
	store := open(t)

	// wantOriginal retries an append, and checks that it stores nothing and returns the first result.
	wantOriginal := func(t *testing.T, first eventstore.AppendResult, writes ...eventstore.Write) {
		t.Helper()
		before := len(readAll(t, store, eventstore.Position{}, eventstore.Filter{}))
		got := mustAppend(t, store, writes...)
		wantRepeatedResult(t, first, got)
		wantLogLength(t, store, eventstore.Filter{}, before)
	}

	t.Run("a new stream", func(t *testing.T) {
		w := eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(3)...)
		first := mustAppend(t, store, w)
		if first.Repeated {
			t.Error("the first append is marked Repeated")
		}
		wantOriginal(t, first, w)
		wantOriginal(t, first, w)
		mustAppend(t, store, eventstore.To(w.Stream, eventstore.Exactly(3), eventsWithIDs(2)...))
		wantOriginal(t, first, w) // even after later appends
	})

	t.Run("an existing stream", func(t *testing.T) {
		id := newStream("owned")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("x", 2)...))
		w := eventstore.To(id, eventstore.Exactly(2), eventsWithIDs(2)...)
		first := mustAppend(t, store, w)
		mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, events("x", 1)...))
		wantOriginal(t, first, w)
	})

	t.Run("several streams and a check", func(t *testing.T) {
		seen := newStream("seen")
		mustAppend(t, store, eventstore.To(seen, eventstore.NoStream, events("x", 1)...))
		writes := []eventstore.Write{
			eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(2)...),
			eventstore.Check(seen, eventstore.Exactly(1)),
			eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(1)...),
		}
		first := mustAppend(t, store, writes...)
		wantOriginal(t, first, writes...)
		mustAppend(t, store, eventstore.To(seen, eventstore.Exactly(1), events("x", 1)...))
		wantOriginal(t, first, writes...) // the check need only have held for the original append
	})

	t.Run("metadata may differ", func(t *testing.T) { // a retry belongs to a different trace
		w := eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(1)...)
		first := mustAppend(t, store, w)
		ctx := eventstore.WithMetadata(context.Background(), eventstore.Metadata{CorrelationID: "second attempt"})
		if got, err := store.Append(ctx, w); err != nil || !got.Repeated || got.Token.String() != first.Token.String() {
			t.Errorf("retry with different metadata returned %+v, %v, want the original result", got, err)
		}
	})

	t.Run("different content", func(t *testing.T) {
		w := eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(2)...)
		mustAppend(t, store, w)
		for name, change := range map[string]func(*eventstore.EventData){
			"payload":        func(e *eventstore.EventData) { e.Data = []byte("other") },
			"type":           func(e *eventstore.EventData) { e.Type = "owned.other" },
			"schema version": func(e *eventstore.EventData) { e.SchemaVersion = 2 },
			"content type":   func(e *eventstore.EventData) { e.ContentType = "text/plain" },
			"flags":          func(e *eventstore.EventData) { e.Flags = 1 },
		} {
			changed := w
			changed.Events = slices.Clone(w.Events)
			change(&changed.Events[1])
			_, err := store.Append(context.Background(), changed)
			if !errors.Is(err, eventstore.ErrReusedID) || eventstore.IsRetryable(err) {
				t.Errorf("different %s: got %v, want ErrReusedID", name, err)
			}
		}
		wantPayloads(t, readStream(t, store, w.Stream, eventstore.Range{}), "1", "2")
	})

	t.Run("conflict if an event has no ID", func(t *testing.T) {
		id := newStream("owned")
		list := eventsWithIDs(2)
		list[1].ID = uuid.UUID{}
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, list...))
		wantConflict(t, store, id, eventstore.NoStream, 2, eventstore.To(id, eventstore.NoStream, list...))
	})

	t.Run("conflict if the IDs differ", func(t *testing.T) {
		id := newStream("owned")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, eventsWithIDs(2)...))
		wantConflict(t, store, id, eventstore.NoStream, 2, eventstore.To(id, eventstore.NoStream, eventsWithIDs(2)...))
		wantConflict(t, store, id, eventstore.Exactly(1), 2, eventstore.To(id, eventstore.Exactly(1), eventsWithIDs(1)...))
		wantConflict(t, store, id, eventstore.Exactly(1), 2, eventstore.To(id, eventstore.Exactly(1), eventsWithIDs(2)...))
	})

	t.Run("exact and inexact expected versions together", func(t *testing.T) {
		for _, expected := range []eventstore.ExpectedVersion{eventstore.AnyVersion, eventstore.StreamExists} {
			id, other := newStream("owned"), newStream("owned")
			list := eventsWithIDs(2)
			if expected == eventstore.StreamExists {
				mustAppend(t, store, eventstore.To(other, eventstore.NoStream, events("x", 1)...))
			}
			writes := []eventstore.Write{eventstore.To(id, eventstore.NoStream, list[:1]...), eventstore.To(other, expected, list[1:]...)}
			wantOriginal(t, mustAppend(t, store, writes...), writes...)
		}
	})

	t.Run("rejected if only some events are stored", func(t *testing.T) {
		id := newStream("owned")
		list := eventsWithIDs(3)
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, list[:2]...))
		err := mustReject(t, store, eventstore.To(id, eventstore.NoStream, list...))
		if !errors.Is(err, eventstore.ErrConflict) && !errors.Is(err, eventstore.ErrReusedID) {
			t.Errorf("got %v, want ErrConflict or ErrReusedID", err)
		}
		wantLength(t, store, id, 2)
	})

	t.Run("concurrent duplicates are stored once", func(t *testing.T) {
		writes := []eventstore.Write{
			eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(2)...), eventstore.To(newStream("owned"), eventstore.NoStream, eventsWithIDs(1)...),
		}
		results := concurrently(16, func(int) (eventstore.AppendResult, error) { return store.Append(context.Background(), writes...) })
		fresh := 0
		for _, r := range results {
			if r.err != nil {
				t.Errorf("append: %v", r.err)
				continue
			}
			if !r.result.Repeated {
				fresh++
			}
			if r.result.Token.String() != results[0].result.Token.String() {
				t.Errorf("results differ: %+v and %+v", r.result, results[0].result)
			}
		}
		if fresh != 1 {
			t.Errorf("%d of 16 appends are not marked Repeated, want 1", fresh)
		}
	})
}

// testRepeatWindow covers retries whose expected version does not locate the original append. The store must find their
// event IDs among the stream's last [eventstore.RepeatWindow] events.
func testRepeatWindow(t *testing.T, open Open) {
	store := open(t)

	t.Run("a retry gets the first result", func(t *testing.T) {
		for _, c := range []struct{ size, later int }{{2, 0}, {2, eventstore.RepeatWindow - 1}, {eventstore.RepeatWindow + 5, 1}} {
			id, list := newStream("owned"), eventsWithIDs(c.size)
			first := mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, list...))
			mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, eventsWithIDs(c.later)...))
			for _, expected := range []eventstore.ExpectedVersion{
				eventstore.AnyVersion, eventstore.StreamExists, eventstore.Exactly(eventstore.Version(c.size + c.later)), eventstore.Exactly(1),
			} {
				wantRepeatedResult(t, first, mustAppend(t, store, eventstore.To(id, expected, list...)))
			}
			wantLength(t, store, id, c.size+c.later)
		}
	})

	t.Run("the original expected version works beyond the window", func(t *testing.T) {
		w := eventstore.To(newStream("owned"), eventstore.Exactly(1), eventsWithIDs(2)...)
		mustAppend(t, store, eventstore.To(w.Stream, eventstore.NoStream, eventsWithIDs(1)...))
		mustAppend(t, store, w)
		mustAppend(t, store, eventstore.To(w.Stream, eventstore.AnyVersion, eventsWithIDs(eventstore.RepeatWindow)...))
		if !mustAppend(t, store, w).Repeated {
			t.Error("the retry was not recognised")
		}
	})

	t.Run("reusing IDs in a different append is rejected", func(t *testing.T) {
		id, other, list := newStream("owned"), newStream("owned"), eventsWithIDs(2)
		to := func(list ...eventstore.EventData) eventstore.Write {
			return eventstore.To(id, eventstore.AnyVersion, list...)
		}
		mustAppend(t, store, to(list...))
		changed := slices.Clone(list)
		changed[1].Data = []byte("other")
		for name, writes := range map[string][]eventstore.Write{
			"other content":   {to(changed...)},
			"other order":     {to(list[1], list[0])},
			"new event last":  {to(list[0], list[1], eventsWithIDs(1)[0])},
			"new event first": {to(eventsWithIDs(1)[0], list[0], list[1])},
			"new stream":      {eventstore.To(other, eventstore.NoStream, eventsWithIDs(1)...), to(list...)},
		} {
			if _, err := store.Append(t.Context(), writes...); !errors.Is(err, eventstore.ErrReusedID) {
				t.Errorf("%s: got %v, want ErrReusedID", name, err)
			}
		}
		if once, ok := store.(eventstore.OnceAppender); ok {
			claim := eventstore.Claim{Scope: "window", Key: id.ID}
			_, err := once.AppendOnce(t.Context(), claim, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(2), list...))
			if _, found, lookErr := once.FirstOutcome(t.Context(), claim); !errors.Is(err, eventstore.ErrReusedID) || found || lookErr != nil {
				t.Errorf("new idempotency key: got %v, want ErrReusedID; outcome stored: %v, %v", err, found, lookErr)
			}
		}
		wantLength(t, store, id, 2)
		wantLength(t, store, other, 0)
	})

	t.Run("concurrent retries are stored once", func(t *testing.T) {
		w := eventstore.To(newStream("owned"), eventstore.AnyVersion, eventsWithIDs(2)...)
		runConcurrently(t, 16, func(int) error {
			_, err := store.Append(t.Context(), w)
			return err
		})
		err := store.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{w.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := s.Append(ctx, w)
			return err
		})
		if err != nil {
			t.Errorf("retry with the stream locked: %v", err)
		}
		wantLength(t, store, w.Stream, 2)
	})
}
