package eventstoretest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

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
		if locker, ok := store.(eventstore.StreamLocker); ok {
			err := locker.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{w.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.Append(ctx, w)
				return err
			})
			if err != nil {
				t.Errorf("retry with the stream locked: %v", err)
			}
		}
		wantLength(t, store, w.Stream, 2)
	})
}
