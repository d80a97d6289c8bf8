package eventstoretest

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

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
