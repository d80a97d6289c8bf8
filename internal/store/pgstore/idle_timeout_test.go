package pgstore_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A frozen process does not hold its stream locks forever. When it resumes, its append stores nothing and can be
// retried.
func TestIdleTimeoutReleasesLockedStreams(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	other := openStore(t, pool, pgstore.Config{})
	store.SetIdleLimit(200 * time.Millisecond)
	id := newStream("locked")
	tries := 0
	err := store.WithStreamsLocked(t.Context(), nil, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
		if tries++; tries > 1 {
			return nil
		}
		// This append gets the lock once the server has terminated the idle transaction.
		mustAppend(t, other, eventstore.To(id, eventstore.NoStream, newEvent("other")))
		_, err := s.Append(ctx, eventstore.To(id, eventstore.Exactly(1), newEvent("late")))
		return err
	})
	if err == nil || !errors.Is(err, eventstore.ErrBusy) || errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Errorf("%v, want ErrBusy", err)
	}
	n := 0
	for _, err := range other.ReadStream(t.Context(), id, eventstore.Range{}) {
		if n++; err != nil {
			t.Fatal(err)
		}
	}
	if n != 1 {
		t.Errorf("got %d events, want 1", n)
	}
}

// A process that is frozen inside a hook does not block readers forever. Its append is rolled back.
func TestIdleTimeoutAbortsStalledHook(t *testing.T) {
	t.Parallel()
	other, pool := freshStore(t, pgstore.Config{})
	store := openStore(t, pool, pgstore.Config{Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		stored := mustAppend(t, other, eventstore.To(newStream("other"), eventstore.NoStream, newEvent("other")))
		for { // Wait until the safe head passes this append.
			switch head, err := other.SafeHead(t.Context()); {
			case err != nil:
				return err
			case head.Before(stored.Token.Marks()[0].Position):
				continue
			}
			_, err := tx.Exec(ctx, "SELECT 1")
			return err
		}
	})})
	store.SetIdleLimit(200 * time.Millisecond)
	id := newStream("late")
	if _, err := store.Append(t.Context(), eventstore.To(id, eventstore.NoStream, newEvent("late"))); err == nil {
		t.Error("the append succeeded although its hook timed out")
	}
	for e, err := range other.ReadStream(t.Context(), id, eventstore.Range{}) {
		t.Errorf("got event %v, %v, want an empty stream", e.Type, err)
	}
}
