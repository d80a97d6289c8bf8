package eventstoretest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// blockedFor is how long a call must keep running to count as blocked.
const blockedFor = 50 * time.Millisecond

// lockTimeout limits the wait for a call that should finish.
const lockTimeout = 30 * time.Second

// mustLock calls WithStreamsLocked and fails the test on an error.
func mustLock(t *testing.T, store ability.Store, c *eventstore.Claim, ids []eventstore.StreamID, f func(ctx context.Context, s eventstore.LockedStreams) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), lockTimeout)
	defer cancel()
	if err := store.WithStreamsLocked(ctx, c, ids, f); err != nil {
		t.Fatalf("with streams locked: %v", err)
	}
}

// startBlocked runs do in a goroutine and checks that it is still running after blockedFor. The returned function waits
// for do and returns its error.
func startBlocked(t *testing.T, name string, do func() error) (wait func() error) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- do() }()
	select {
	case err := <-ended:
		t.Errorf("%s returned %v, want it to block", name, err)
		return func() error { return err }
	case <-time.After(blockedFor):
	}
	return func() error {
		select {
		case err := <-ended:
			return err
		case <-time.After(lockTimeout):
			return errors.New(name + " is still blocked")
		}
	}
}

func testLocked(t *testing.T, open Open) {
	store := open(t)
	bg := context.Background()

	t.Run("blocks other appends", func(t *testing.T) {
		existing, missing, other := newStream("locked"), newStream("locked"), newStream("locked")
		mustAppend(t, store, eventstore.To(existing, eventstore.NoStream, event("locked.happened", "1")))
		var waiters []func() error
		mustLock(t, store, nil, []eventstore.StreamID{missing, existing, missing}, func(ctx context.Context, s eventstore.LockedStreams) error {
			waiters = append(waiters,
				startBlocked(t, "an append", func() error {
					_, err := store.Append(bg, eventstore.To(existing, eventstore.AnyVersion, event("locked.happened", "4")))
					return err
				}),
				startBlocked(t, "an append that creates a stream", func() error {
					_, err := store.Append(bg, eventstore.To(missing, eventstore.NoStream, event("locked.happened", "lost")))
					if !errors.Is(err, eventstore.ErrConflict) {
						return errors.Join(errors.New("want a conflict"), err)
					}
					return nil
				}),
			)
			mustAppend(t, store, eventstore.To(other, eventstore.NoStream, event("locked.happened", "free"))) // other is not locked
			wantPayloads(t, collect(t, store.ReadStream(ctx, other, eventstore.Range{})), "free")
			wantPayloads(t, collect(t, store.ReadStream(ctx, existing, eventstore.Range{})), "1")
			result, err := s.Append(ctx, eventstore.To(existing, eventstore.Exactly(1), event("locked.happened", "2"), event("locked.happened", "3")),
				eventstore.To(missing, eventstore.NoStream, event("locked.happened", "1")))
			wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{existing: 3, missing: 1})
			wantPayloads(t, readStream(t, store, existing, eventstore.Range{}), "1") // the append is not visible until the callback returns
			return err
		})
		for _, wait := range waiters {
			if err := wait(); err != nil {
				t.Error(err)
			}
		}
		wantPayloads(t, readStream(t, store, existing, eventstore.Range{}), "1", "2", "3", "4")
		wantPayloads(t, readStream(t, store, missing, eventstore.Range{}), "1")
	})

	t.Run("an error rolls back", func(t *testing.T) {
		id, c := newStream("locked"), newClaim()
		errCallback := errors.New("callback failed")
		for _, fail := range []bool{true, false} {
			err := store.WithStreamsLocked(bg, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
				o, err := s.AppendOnce(ctx, c, doneOutcome("ok"), eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
				if err != nil || o.Repeated {
					t.Errorf("AppendOnce = %+v, %v, want a new outcome", o, err)
				}
				if fail {
					return errCallback
				}
				return err
			})
			if fail && err != errCallback || !fail && err != nil { //nolint:errorlint // the error must not be wrapped
				t.Fatalf("callback fails: %t; WithStreamsLocked returned %v", fail, err)
			}
			n := len(readStream(t, store, id, eventstore.Range{}))
			_, found, err := store.FirstOutcome(bg, c)
			if fail && (n != 0 || found) || !fail && (n != 1 || !found) || err != nil {
				t.Fatalf("callback fails: %t; got %d events, outcome stored: %t, error %v", fail, n, found, err)
			}
		}
	})

	t.Run("a panic rolls back", func(t *testing.T) {
		id := newStream("locked")
		func() {
			defer func() {
				if recover() != "oh" {
					t.Error("the panic did not reach the caller")
				}
			}()
			_ = store.WithStreamsLocked(bg, nil, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
				mustAppend(t, s, eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
				panic("oh")
			})
		}()
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("locked.happened", "2")))
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "2")
	})

	t.Run("with an idempotency key", func(t *testing.T) {
		id, c := newStream("locked"), newClaim()
		var first eventstore.Outcome
		var wait func() error
		mustLock(t, store, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) (err error) {
			wait = startBlocked(t, "a command with the same key", func() error {
				got, err := store.AppendOnce(bg, retryOf(c), doneOutcome("late"), eventstore.To(newStream("locked"), eventstore.NoStream, event("locked.happened", "x")))
				if err == nil && !got.Repeated {
					return errors.New("the command was executed twice under one key")
				}
				return err
			})
			first, err = s.AppendOnce(ctx, c, doneOutcome("ok"), eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
			return err
		})
		if err := wait(); err != nil {
			t.Error(err)
		}
		wantStoredOutcome(t, store, c, first)
		for _, lockedClaim := range []*eventstore.Claim{&c, nil} {
			mustLock(t, store, lockedClaim, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
				got, err := s.AppendOnce(ctx, retryOf(c), doneOutcome("x"), eventstore.To(id, eventstore.Exactly(1), event("locked.happened", "x")))
				wantRepeat(t, first, got)
				return err
			})
			mustLock(t, store, lockedClaim, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
				other := retryOf(c)
				other.Request = []byte("other")
				if _, err := s.AppendOnce(ctx, other, doneOutcome("x")); !errors.Is(err, eventstore.ErrReusedKey) {
					t.Errorf("different request: got %v, want ErrReusedKey", err)
				}
				return nil
			})
		}
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1")
		refused := newClaim()
		mustLock(t, store, &refused, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) (err error) {
			first, err = s.AppendOnce(ctx, refused, eventstore.Outcome{Kind: eventstore.OutcomeRefused, Code: "no"})
			return err
		})
		wantStoredOutcome(t, store, refused, first)
	})

	t.Run("conflicts", func(t *testing.T) {
		id, c := newStream("locked"), newClaim()
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
		mustLock(t, store, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := s.AppendOnce(ctx, c, doneOutcome("x"), eventstore.To(id, eventstore.NoStream, event("locked.happened", "x")))
			_, err2 := s.Append(ctx, eventstore.To(id, eventstore.Exactly(2), event("locked.happened", "x")))
			for _, err := range []error{err, err2} {
				var conflict *eventstore.ConflictError
				if !errors.As(err, &conflict) || conflict.Actual != 1 {
					t.Errorf("got %v, want a conflict at version 1", err)
				}
			}
			mustAppend(t, s, eventstore.To(id, eventstore.Exactly(1), event("locked.happened", "2"))) // failed appends do not count toward the limit of one
			if _, err := s.Append(ctx, eventstore.To(id, eventstore.Exactly(2), event("locked.happened", "3"))); !errors.Is(err, eventstore.ErrInvalid) {
				t.Errorf("second append: got %v, want ErrInvalid", err)
			}
			return nil
		})
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1", "2")
		wantNoOutcome(t, store, c)
	})

	t.Run("no append", func(t *testing.T) {
		id := newStream("locked")
		ran := 0
		for _, ids := range [][]eventstore.StreamID{nil, {id}} {
			mustLock(t, store, nil, ids, func(context.Context, eventstore.LockedStreams) error {
				ran++
				return nil
			})
		}
		if ran != 2 {
			t.Errorf("the callback ran %d times, want 2", ran)
		}
		if err := store.WithStreamsLocked(bg, nil, []eventstore.StreamID{id, {}}, func(context.Context, eventstore.LockedStreams) error {
			t.Error("the callback ran despite an invalid stream ID")
			return nil
		}); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("empty stream ID: got %v, want ErrInvalid", err)
		}
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
	})

	t.Run("self-deadlock is an error", func(t *testing.T) {
		id, free, c := newStream("locked"), newStream("locked"), newClaim()
		mustLock(t, store, &c, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
			_, err := store.Append(ctx, eventstore.To(id, eventstore.AnyVersion, event("locked.happened", "x")))
			_, onceErr := store.AppendOnce(ctx, newClaim(), doneOutcome(""), eventstore.Check(id, eventstore.NoStream))
			_, keyErr := store.AppendOnce(ctx, retryOf(c), doneOutcome(""))
			nestedErr := store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{free}, func(context.Context, eventstore.LockedStreams) error { return nil })
			for i, err := range []error{err, onceErr, keyErr, nestedErr} {
				if !errors.Is(err, eventstore.ErrInvalid) {
					t.Errorf("call %d: got %v, want ErrInvalid", i, err)
				}
			}
			_, err = store.Append(ctx, eventstore.To(free, eventstore.AnyVersion, event("locked.happened", "1"))) // allowed, because free is not locked
			_, onceErr = s.AppendOnce(ctx, c, doneOutcome(""), eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
			return errors.Join(err, onceErr)
		})
		wantPayloads(t, readStream(t, store, free, eventstore.Range{}), "1")
		wantPayloads(t, readStream(t, store, id, eventstore.Range{}), "1")
	})

	t.Run("cancellation", func(t *testing.T) {
		id := newStream("locked")
		mustLock(t, store, nil, []eventstore.StreamID{id}, func(context.Context, eventstore.LockedStreams) error {
			ctx, cancel := context.WithCancel(bg)
			wait := startBlocked(t, "a second locker", func() error {
				return store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{id}, func(context.Context, eventstore.LockedStreams) error {
					t.Error("two callers hold the stream's lock")
					return nil
				})
			})
			cancel()
			if err := wait(); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
			return nil
		})
		ctx, cancel := context.WithCancel(bg)
		defer cancel()
		err := store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{id}, func(ctx context.Context, s eventstore.LockedStreams) error {
			mustAppend(t, s, eventstore.To(id, eventstore.NoStream, event("locked.happened", "1")))
			cancel()
			return nil
		})
		// Unless the error is ErrUnconfirmed, nothing may have been stored.
		if n := len(readStream(t, store, id, eventstore.Range{})); err == nil || !errors.Is(err, eventstore.ErrUnconfirmed) && n != 0 {
			t.Errorf("got %d events and error %v, want an error and no events", n, err)
		}
		mustLock(t, store, nil, []eventstore.StreamID{id}, func(context.Context, eventstore.LockedStreams) error { return nil })
	})
}

// testLockedRaces locks two streams concurrently in opposite orders, while optimistic writers append to them.
func testLockedRaces(t *testing.T, open Open) {
	store := open(t)
	const callers = 12
	a, b := newStream("locked"), newStream("locked")
	ctx, cancel := context.WithTimeout(context.Background(), lockTimeout)
	defer cancel()
	version := func(ctx context.Context, id eventstore.StreamID) eventstore.Version {
		var v eventstore.Version
		for e, err := range store.ReadStream(ctx, id, eventstore.Range{}) {
			if err != nil {
				t.Errorf("read stream: %v", err)
				break
			}
			v = e.Version
		}
		return v
	}
	const rounds = 5
	runConcurrently(t, callers, func(i int) error {
		ids := []eventstore.StreamID{a, b}
		if i%2 == 1 {
			ids = []eventstore.StreamID{b, a}
		}
		for range rounds {
			if i%4 == 3 { // an optimistic writer, which takes no locks
				if err := appendOnceWithRetry(store, newClaim(), ids[0], "optimistic"); err != nil {
					return err
				}
				continue
			}
			if err := store.WithStreamsLocked(ctx, nil, ids, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.Append(ctx, eventstore.To(ids[0], eventstore.Exactly(version(ctx, ids[0])), event("locked.happened", "both")),
					eventstore.To(ids[1], eventstore.Exactly(version(ctx, ids[1])), event("locked.happened", "both")))
				return err
			}); err != nil {
				return err
			}
		}
		return nil
	})
	got := map[string]int{}
	for _, id := range []eventstore.StreamID{a, b} {
		for _, text := range payloads(readStream(t, store, id, eventstore.Range{})) {
			got[text]++
		}
	}
	if diff := cmp.Diff(map[string]int{"both": callers * 3 / 4 * rounds * 2, "optimistic": callers / 4 * rounds}, got); diff != "" {
		t.Error(diff)
	}
}
