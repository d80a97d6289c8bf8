package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// testInvalid checks input validation. An invalid append must name the field and store nothing. Unusual but valid text
// must be accepted.
func testInvalid(t *testing.T, open Open) {
	store := open(t)
	id := uuid.New()
	withBadEvent := func(change func(*eventstore.EventData)) []eventstore.Write {
		bad := event("refused.happened", "bad")
		change(&bad)
		return []eventstore.Write{
			eventstore.To(newStream("refused"), eventstore.NoStream, event("refused.happened", "good")),
			eventstore.To(newStream("refused"), eventstore.NoStream, event("refused.happened", "good"), bad),
		}
	}
	to := func(id eventstore.StreamID) []eventstore.Write {
		return []eventstore.Write{eventstore.To(id, eventstore.NoStream, event("refused.happened", "x"))}
	}
	type data = eventstore.EventData
	twice := newStream("refused")
	tests := []struct {
		name   string
		writes []eventstore.Write
		field  string // substring of InvalidError.Field
	}{
		{"no stream", []eventstore.Write{{Events: events("x", 1)}}, "stream category"},
		{"dash in category", to(eventstore.NewStreamID("a-b", "c")), "stream category"},
		{"zero byte in stream", to(eventstore.NewStreamID("a", "b\x00c")), "stream id"},
		{"stream not UTF-8", to(eventstore.NewStreamID("a", "b\xff")), "stream id"},
		{"surrogate in stream", to(eventstore.NewStreamID("a", "b\xed\xa0\x80")), "stream id"},
		{"long stream", to(eventstore.NewStreamID("a", strings.Repeat("x", 511))), "stream id"},
		{"stream twice", append(to(twice), eventstore.Check(twice, eventstore.NoStream)), "Stream"},
		{"negative version", []eventstore.Write{eventstore.Check(newStream("a"), eventstore.Exactly(-1))}, "Expected"},
		{"no type", withBadEvent(func(e *data) { e.Type = "" }), "Type"},
		{"zero byte in type", withBadEvent(func(e *data) { e.Type = "a\x00b" }), "Type"},
		{"type not UTF-8", withBadEvent(func(e *data) { e.Type = "a\xff" }), "Type"},
		{"zero byte in content type", withBadEvent(func(e *data) { e.ContentType = "a\x00b" }), "ContentType"},
		{"zero byte in tenant", withBadEvent(func(e *data) { e.Metadata.Tenant = "a\x00b" }), "Tenant"},
		{"actor not UTF-8", withBadEvent(func(e *data) { e.Metadata.Actor = "a\xff" }), "Actor"},
		{"zero byte in correlation", withBadEvent(func(e *data) { e.Metadata.CorrelationID = "\x00" }), "CorrelationID"},
		{"zero byte in causation", withBadEvent(func(e *data) { e.Metadata.CausationID = "\x00" }), "CausationID"},
		{"zero byte in header", withBadEvent(func(e *data) { e.Metadata.Headers = map[string]string{"a": "\x00"} }), "Headers[a]"},
		{"header name not UTF-8", withBadEvent(func(e *data) { e.Metadata.Headers = map[string]string{"\xff": ""} }), "Headers name"},
		{"duplicate event ID", []eventstore.Write{eventstore.To(newStream("a"), eventstore.NoStream, data{ID: id, Type: "x"}, data{ID: id, Type: "x"})}, "ID"},
		{"zero byte in partition key", []eventstore.Write{{Stream: newStream("a"), Events: events("x", 1), PartitionKey: "a\x00"}}, "PartitionKey"},
		{"negative schema version", withBadEvent(func(e *data) { e.SchemaVersion = -1 }), "SchemaVersion"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := mustReject(t, store, tt.writes...)
			var invalid *eventstore.InvalidError
			if !errors.As(err, &invalid) || !errors.Is(err, eventstore.ErrInvalid) || eventstore.IsRetryable(err) {
				t.Fatalf("append returned %v, want an InvalidError", err)
			}
			if !strings.Contains(invalid.Field, tt.field) {
				t.Errorf("the error names field %q, want %q", invalid.Field, tt.field)
			}
		})
	}

	t.Run("invalid metadata in the context", func(t *testing.T) {
		ctx := eventstore.WithMetadata(context.Background(), eventstore.Metadata{Tenant: "\x00"})
		if _, err := store.Append(ctx, to(newStream("a"))...); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("append returned %v, want ErrInvalid", err)
		}
	})

	t.Run("nothing was stored", func(t *testing.T) {
		if list := readAll(t, store, eventstore.Position{}, eventstore.Filter{}); len(list) != 0 {
			t.Errorf("rejected appends stored %q", payloads(list))
		}
	})

	t.Run("reading an invalid stream ID", func(t *testing.T) {
		for _, id := range []eventstore.StreamID{{}, eventstore.NewStreamID("a-b", "c"), eventstore.NewStreamID("a", "\x00")} {
			wantOneError(t, fmt.Sprintf("stream %q", id), store.ReadStream(context.Background(), id, eventstore.Range{}), eventstore.ErrInvalid)
		}
	})

	t.Run("unusual but valid names", func(t *testing.T) {
		for _, text := range []string{`a\u0000b`, "ä🜚", " ", "'\"\\%_*", "{a,b}", "NULL", "\x01\x7f", "-", strings.Repeat("x", 120)} {
			id := eventstore.NewStreamID("odd", text+"-"+uuid.NewString())
			e := event(text, text)
			e.ContentType = text
			mustAppend(t, store, eventstore.To(id, eventstore.NoStream, e))
			got := readStream(t, store, id, eventstore.Range{})
			if len(got) != 1 || got[0].Stream != id || got[0].Type != text || got[0].ContentType != text || string(got[0].Data) != text {
				t.Errorf("name %q was read back as %+v", text, got)
			}
			wantLogLength(t, store, eventstore.Filter{Types: []string{text}}, 1)
		}
		odd := eventstore.NewStreamID(`o_%'"\d`, uuid.NewString())
		mustAppend(t, store, eventstore.To(odd, eventstore.NoStream, event("x", "")))
		wantLogLength(t, store, eventstore.Filter{Categories: []string{odd.Category}}, 1)
	})

	t.Run("invalid filter", func(t *testing.T) {
		for _, f := range []eventstore.Filter{{Categories: []string{"a\x00"}}, {Types: []string{"\xff"}}} {
			for e, err := range store.ReadAll(context.Background(), eventstore.Position{}, f) {
				if !errors.Is(err, eventstore.ErrInvalid) {
					t.Errorf("filter %+v yielded %+v, %v; want nothing or ErrInvalid", f, e, err)
				}
			}
		}
	})
}

// testCancelled checks that, with a cancelled context, an append stores nothing and a read yields exactly one error.
func testCancelled(t *testing.T, open Open) {
	store := open(t)
	id := newStream("cancelled")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, events("cancelled.happened", 5)...))
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()

	t.Run("append", func(t *testing.T) {
		for _, w := range []eventstore.Write{
			eventstore.To(id, eventstore.AnyVersion, event("cancelled.happened", "x")), eventstore.To(id, eventstore.Exactly(5), event("cancelled.happened", "x")),
			eventstore.To(newStream("cancelled"), eventstore.NoStream, event("cancelled.happened", "x")),
		} {
			if _, err := store.Append(cancelled, w); !errors.Is(err, context.Canceled) {
				t.Errorf("append returned %v, want context.Canceled", err)
			}
		}
		wantLogLength(t, store, eventstore.Filter{}, 5)
	})
	t.Run("read", func(t *testing.T) {
		wantOneError(t, "stream", store.ReadStream(cancelled, id, eventstore.Range{}), context.Canceled)
		wantOneError(t, "missing stream", store.ReadStream(cancelled, newStream("none"), eventstore.Range{}), context.Canceled)
		wantOneError(t, "log", store.ReadAll(cancelled, eventstore.Position{}, eventstore.Filter{}), context.Canceled)
	})
	t.Run("cancelled while reading", func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var last error
		seen := 0
		for _, err := range store.ReadStream(ctx, id, eventstore.Range{}) {
			if err != nil {
				last = err
				continue
			}
			seen++
			cancel()
		}
		// Events that were already fetched may still be yielded.
		if last != nil && !errors.Is(last, context.Canceled) || last == nil && seen != 5 {
			t.Errorf("got %d events and error %v, want all 5 or context.Canceled", seen, last)
		}
	})
}
