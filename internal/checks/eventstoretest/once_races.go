package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// testOnceRaces sends concurrent commands with the same idempotency key.
func testOnceRaces(t *testing.T, open Open) {
	store := open(t)
	const callers = 20

	// race sends one command from all callers at once and returns their outcomes. No call may fail, even with a
	// conflict.
	race := func(t *testing.T, c eventstore.Claim, write func(i int) eventstore.Write) []eventstore.Outcome {
		t.Helper()
		got := make([]eventstore.Outcome, callers)
		runConcurrently(t, callers, func(i int) (err error) {
			got[i], err = store.AppendOnce(context.Background(), retryOf(c), doneOutcome("ok"), write(i))
			return err
		})
		return got
	}
	wantOneExecution := func(t *testing.T, c eventstore.Claim, got []eventstore.Outcome) {
		t.Helper()
		first := slices.IndexFunc(got, func(o eventstore.Outcome) bool { return !o.Repeated })
		if first < 0 {
			t.Fatal("every outcome is marked Repeated")
		}
		for i := range got {
			if i != first {
				wantRepeat(t, got[first], got[i])
			}
		}
		wantStoredOutcome(t, store, c, got[first])
	}

	t.Run("one stream", func(t *testing.T) {
		for range max(testscale.N(20), 4) {
			c, id := newClaim(), newStream("race")
			wantOneExecution(t, c, race(t, c, func(i int) eventstore.Write {
				return eventstore.To(id, eventstore.NoStream, event("race.happened", fmt.Sprint(i)))
			}))
			wantLength(t, store, id, 1)
		}
	})

	t.Run("one stream per caller", func(t *testing.T) {
		for range max(testscale.N(20), 4) {
			c := newClaim()
			var ids [callers]eventstore.StreamID
			for i := range ids {
				ids[i] = newStream("race")
			}
			wantOneExecution(t, c, race(t, c, func(i int) eventstore.Write {
				return eventstore.To(ids[i], eventstore.NoStream, event("race.happened", fmt.Sprint(i)))
			}))
			n := 0
			for _, id := range ids {
				n += len(readStream(t, store, id, eventstore.Range{}))
			}
			if n != 1 {
				t.Fatalf("got %d events, want 1", n)
			}
		}
	})

	t.Run("many keys on one stream, each sent three times", func(t *testing.T) {
		id := newStream("race")
		const keys, times = 8, 3
		var wg sync.WaitGroup
		for k := range keys {
			c := newClaim()
			c.Key = fmt.Sprint(c.Key, k)
			for range times {
				wg.Go(func() {
					if err := appendOnceWithRetry(store, retryOf(c), id, fmt.Sprint(k)); err != nil {
						t.Errorf("key %d: %v", k, err)
					}
				})
			}
		}
		wg.Wait()
		seen := map[string]int{}
		for _, text := range payloads(readStream(t, store, id, eventstore.Range{})) {
			seen[text]++
		}
		for k := range keys {
			if n := seen[fmt.Sprint(k)]; n != 1 {
				t.Errorf("command %d took effect %d times, want once", k, n)
			}
		}
	})

	t.Run("HoldKey", func(t *testing.T) {
		c := newClaim()
		release, err := store.HoldKey(context.Background(), c)
		if err != nil {
			t.Fatal(err)
		}
		var running *eventstore.InProgressError
		if _, err := store.HoldKey(context.Background(), retryOf(c)); !errors.As(err, &running) || running.Key != c.Key || running.Scope != c.Scope {
			t.Errorf("second HoldKey: got %v, want an InProgressError", err)
		}
		other := c
		other.Scope = "other"
		releaseOther, err := store.HoldKey(context.Background(), other)
		if err != nil {
			t.Fatalf("HoldKey in another scope: %v", err)
		}
		first := mustAppendOnce(t, store, c, doneOutcome("ok")) // holding a key is advisory, and does not block appends
		wantStoredOutcome(t, store, c, first)
		release()
		release2, err := store.HoldKey(context.Background(), c)
		if err != nil {
			t.Fatalf("HoldKey after release: %v", err)
		}
		release() // must not release the second hold
		if _, err := store.HoldKey(context.Background(), c); !errors.Is(err, eventstore.ErrInProgress) {
			t.Errorf("HoldKey after a stale release: got %v, want ErrInProgress", err)
		}
		release2()
		releaseOther()
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := store.HoldKey(ctx, c); !errors.Is(err, context.Canceled) {
			t.Errorf("HoldKey with a cancelled context: got %v, want context.Canceled", err)
		}
		var held atomic.Int32
		runConcurrently(t, callers, func(int) error {
			release, err := store.HoldKey(context.Background(), eventstore.Claim{Key: c.Key + "all"})
			if err == nil {
				t.Cleanup(release)
				held.Add(1)
			} else if !errors.Is(err, eventstore.ErrInProgress) {
				return err
			}
			return nil
		})
		if n := held.Load(); n != 1 {
			t.Errorf("%d callers hold the key, want 1", n)
		}
	})
}

// appendOnceWithRetry appends one event under claim c. After a conflict, it rereads the stream and retries.
func appendOnceWithRetry(store ability.Store, c eventstore.Claim, id eventstore.StreamID, data string) error {
	for range 1000 {
		if _, found, err := store.FirstOutcome(context.Background(), c); found || err != nil {
			return err
		}
		var version eventstore.Version
		for e, err := range store.ReadStream(context.Background(), id, eventstore.Range{}) {
			if err != nil {
				return err
			}
			version = e.Version
		}
		e := event("race.happened", data)
		e.ID = uuid.New()
		_, err := store.AppendOnce(context.Background(), c, doneOutcome(""), eventstore.To(id, eventstore.Exactly(version), e))
		if !eventstore.IsRetryable(err) {
			return err
		}
	}
	return errors.New("eventstoretest: append once: gave up after 1000 conflicts")
}
