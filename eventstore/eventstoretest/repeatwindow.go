package eventstoretest

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

// testRepeatWindow covers retries that their expected version does not reveal.
func testRepeatWindow(t *testing.T, open Open) {
	store := open(t)
	wantLength := func(t *testing.T, id eventstore.StreamID, want int) {
		t.Helper()
		if n := len(readStream(t, store, id, eventstore.Range{})); n != want {
			t.Errorf("the stream has %d events, want %d", n, want)
		}
	}

	t.Run("a retry gets the first result", func(t *testing.T) {
		for _, c := range []struct{ size, later int }{{2, 0}, {2, eventstore.RepeatWindow - 1}, {eventstore.RepeatWindow + 5, 1}} {
			id, list := stream("owned"), owned(c.size)
			first := mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, list...))
			mustAppend(t, store, eventstore.To(id, eventstore.AnyVersion, owned(c.later)...))
			for _, expected := range []eventstore.ExpectedVersion{
				eventstore.AnyVersion, eventstore.StreamExists, eventstore.Exactly(eventstore.Version(c.size + c.later)), eventstore.Exactly(1),
			} {
				got := mustAppend(t, store, eventstore.To(id, expected, list...))
				if !got.Repeated || got.Token.String() != first.Token.String() || !got.RecordedAt.Equal(first.RecordedAt) {
					t.Errorf("%+v, %v: the retry gave %+v, the first append %+v", c, expected, got, first)
				}
				wantVersions(t, got, first.Versions)
			}
			wantLength(t, id, c.size+c.later)
		}
	})

	t.Run("the original version needs no window", func(t *testing.T) {
		w := eventstore.To(stream("owned"), eventstore.Exactly(1), owned(2)...)
		mustAppend(t, store, eventstore.To(w.Stream, eventstore.NoStream, owned(1)...))
		mustAppend(t, store, w)
		mustAppend(t, store, eventstore.To(w.Stream, eventstore.AnyVersion, owned(eventstore.RepeatWindow)...))
		if !mustAppend(t, store, w).Repeated {
			t.Error("the retry was not recognised")
		}
	})

	t.Run("stored IDs in another append are refused", func(t *testing.T) {
		id, other, list := stream("owned"), stream("owned"), owned(2)
		to := func(list ...eventstore.EventData) eventstore.Write {
			return eventstore.To(id, eventstore.AnyVersion, list...)
		}
		mustAppend(t, store, to(list...))
		changed := slices.Clone(list)
		changed[1].Data = []byte("other")
		for name, writes := range map[string][]eventstore.Write{
			"other content":   {to(changed...)},
			"other order":     {to(list[1], list[0])},
			"new event last":  {to(list[0], list[1], owned(1)[0])},
			"new event first": {to(owned(1)[0], list[0], list[1])},
			"new stream":      {eventstore.To(other, eventstore.NoStream, owned(1)...), to(list...)},
		} {
			if _, err := store.Append(t.Context(), writes...); !errors.Is(err, eventstore.ErrReusedID) {
				t.Errorf("%s: %v, want ErrReusedID", name, err)
			}
		}
		if once, ok := store.(eventstore.OnceAppender); ok {
			claim := eventstore.Claim{Scope: "window", Key: id.ID}
			_, err := once.AppendOnce(t.Context(), claim, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(2), list...))
			if _, found, lookErr := once.FirstOutcome(t.Context(), claim); !errors.Is(err, eventstore.ErrReusedID) || found || lookErr != nil {
				t.Errorf("new idempotency key: %v, want ErrReusedID; outcome stored: %v, %v", err, found, lookErr)
			}
		}
		wantLength(t, id, 2)
		wantLength(t, other, 0)
	})

	t.Run("concurrent retries are stored once", func(t *testing.T) {
		w := eventstore.To(stream("owned"), eventstore.AnyVersion, owned(2)...)
		for _, r := range together(16, func(int) (eventstore.AppendResult, error) { return store.Append(t.Context(), w) }) {
			if r.err != nil {
				t.Errorf("append: %v", r.err)
			}
		}
		if locker, ok := store.(eventstore.StreamLocker); ok {
			err := locker.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{w.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.Append(ctx, w)
				return err
			})
			if err != nil {
				t.Errorf("retry with the stream locked: %v", err)
			}
		}
		wantLength(t, w.Stream, 2)
	})
}
