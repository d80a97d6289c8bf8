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
		if n := len(readAll(t, store, eventstore.Position{}, eventstore.Filter{})); n != 5 {
			t.Errorf("the log has %d events, want 5", n)
		}
	})
	t.Run("read", func(t *testing.T) {
		for name, sequence := range map[string]func(func(eventstore.RecordedEvent, error) bool){
			"stream": store.ReadStream(cancelled, id, eventstore.Range{}), "missing stream": store.ReadStream(cancelled, newStream("none"), eventstore.Range{}),
			"log": store.ReadAll(cancelled, eventstore.Position{}, eventstore.Filter{}),
		} {
			yields := 0
			for e, err := range sequence {
				yields++
				if !errors.Is(err, context.Canceled) || e.Version != 0 {
					t.Errorf("%s yielded %+v, %v, want context.Canceled", name, e, err)
				}
			}
			if yields != 1 {
				t.Errorf("%s yielded %d times, want one error", name, yields)
			}
		}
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
