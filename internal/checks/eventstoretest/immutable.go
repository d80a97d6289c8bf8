package eventstoretest

import (
	"context"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// testImmutable checks that modifying the slices and maps passed to or returned by a store does not change stored
// events.
func testImmutable(t *testing.T, open Open) {
	store := open(t)
	id := newStream("kept")
	headers := map[string]string{"a": "1"}
	given := []eventstore.EventData{{
		ID: uuid.New(), Type: "kept.happened", Data: []byte("payload"), Metadata: eventstore.Metadata{Headers: headers},
	}}
	shared := map[string]string{"c": "context"}
	ctx := eventstore.WithMetadata(context.Background(), eventstore.Metadata{Headers: shared})
	writes := []eventstore.Write{eventstore.To(id, eventstore.NoStream, given...)}
	result, err := store.Append(ctx, writes...)
	if err != nil {
		t.Fatal(err)
	}
	want := readStream(t, store, id, eventstore.Range{})[0]
	wantContent := eventstore.EventData{
		ID: given[0].ID, Type: "kept.happened", SchemaVersion: 1, ContentType: "application/octet-stream", Data: []byte("payload"),
		Metadata: eventstore.Metadata{Headers: map[string]string{"a": "1", "c": "context"}},
	}
	wantUnchanged := func(t *testing.T) {
		t.Helper()
		fromStream := readStream(t, store, id, eventstore.Range{})[0]
		fromLog := readAll(t, store, eventstore.Position{}, eventstore.Filter{Categories: []string{"kept"}})[0]
		for _, err := range []error{
			diffEventData(wantContent, fromStream.EventData), diffEventData(wantContent, fromLog.EventData),
			diffEvent(want, fromStream), diffEvent(want, fromLog),
		} {
			if err != nil {
				t.Error(err)
			}
		}
	}

	t.Run("append does not modify its input", func(t *testing.T) {
		if len(writes[0].Events[0].Metadata.Headers) != 1 || writes[0].Events[0].SchemaVersion != 0 || len(headers) != 1 || len(shared) != 1 {
			t.Errorf("append modified its input: %+v", writes)
		}
	})
	t.Run("modifying the input", func(t *testing.T) {
		given[0].Data[0] = 'X'
		headers["a"], headers["b"], shared["c"] = "X", "X", "X"
		writes[0].Events[0].Type = "X"
		wantUnchanged(t)
	})
	t.Run("modifying read events", func(t *testing.T) {
		for _, list := range [][]eventstore.RecordedEvent{
			readStream(t, store, id, eventstore.Range{}), readAll(t, store, eventstore.Position{}, eventstore.Filter{Categories: []string{"kept"}}),
		} {
			list[0].Data[0] = 'X'
			list[0].Metadata.Headers["a"] = "X"
			clear(list[0].Metadata.Headers)
		}
		wantUnchanged(t)
	})
	t.Run("modifying the result", func(t *testing.T) {
		result.Versions[id] = 99
		mustAppend(t, store, eventstore.To(id, eventstore.Exactly(1), event("kept.happened", "second")))
		wantUnchanged(t)
	})
}
