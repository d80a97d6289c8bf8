package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

type appendAttempt struct {
	result eventstore.AppendResult
	err    error
}

// concurrently starts n calls of f at the same time and returns their results.
func concurrently(n int, f func(i int) (eventstore.AppendResult, error)) []appendAttempt {
	attempts := make([]appendAttempt, n)
	start := make(chan struct{})
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			<-start
			attempts[i].result, attempts[i].err = f(i)
		})
	}
	close(start)
	wg.Wait()
	return attempts
}

// runConcurrently starts n calls of f at the same time, and fails the test for each one that returns an error.
func runConcurrently(t *testing.T, n int, f func(i int) error) {
	t.Helper()
	for i, a := range concurrently(n, func(i int) (eventstore.AppendResult, error) { return eventstore.AppendResult{}, f(i) }) {
		if a.err != nil {
			t.Errorf("caller %d: %v", i, a.err)
		}
	}
}

// testRaces appends to one stream concurrently. Every successful append must be stored, every other must return a
// ConflictError, and the stream must remain writable.
func testRaces(t *testing.T, open Open) {
	store := open(t)
	const n = 32

	t.Run("any version", func(t *testing.T) {
		id := newStream("race")
		for i, o := range concurrently(n, func(i int) (eventstore.AppendResult, error) {
			return store.Append(context.Background(), eventstore.To(id, eventstore.AnyVersion, event("race.happened", fmt.Sprint(i))))
		}) {
			if o.err != nil {
				t.Errorf("append %d: %v", i, o.err)
				continue
			}
			v := o.result.Versions[id]
			got := readStream(t, store, id, eventstore.Range{From: v, To: v})
			if len(got) != 1 || string(got[0].Data) != fmt.Sprint(i) || !got[0].RecordedAt.Equal(o.result.RecordedAt) {
				t.Errorf("append %d returned version %d, which holds %v", i, v, payloads(got))
			}
		}
		wantLength(t, store, id, n)
		wantOneWinner(t, store, id, n, func(i int) eventstore.Write {
			return eventstore.To(id, eventstore.Exactly(n), event("race.happened", fmt.Sprint("second ", i)))
		})
	})

	t.Run("new stream", func(t *testing.T) {
		for range 4 {
			id := newStream("race")
			wantOneWinner(t, store, id, 0, func(i int) eventstore.Write {
				return eventstore.To(id, eventstore.NoStream, events("race.happened", i%3+1)...)
			})
		}
	})

	t.Run("different event types", func(t *testing.T) {
		id := newStream("race")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("race.created", "")))
		wantOneWinner(t, store, id, 1, func(i int) eventstore.Write {
			return eventstore.To(id, eventstore.Exactly(1), event(fmt.Sprint("race.type", i), ""))
		})
	})

	t.Run("with conflict retry", func(t *testing.T) {
		id := newStream("race")
		const writers = 50
		runConcurrently(t, writers, func(int) error {
			for {
				expected := eventstore.Exactly(0)
				for e, err := range store.ReadStream(context.Background(), id, eventstore.Range{}) {
					if err != nil {
						return err
					}
					expected = eventstore.Exactly(e.Version)
				}
				_, err := store.Append(context.Background(), eventstore.To(id, expected, event("race.happened", "")))
				if !errors.Is(err, eventstore.ErrConflict) {
					return err
				}
			}
		})
		result := mustAppend(t, store, eventstore.To(id, eventstore.Exactly(writers), event("race.happened", "last")))
		wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{id: writers + 1})
	})

	t.Run("last item in stock", func(t *testing.T) { // the loser rereads the stream and finds it sold out
		id := newStream("stock")
		mustAppend(t, store, eventstore.To(id, eventstore.NoStream, event("stock.added", "1")))
		reserved, soldOut := 0, 0
		for _, o := range concurrently(2, func(int) (eventstore.AppendResult, error) {
			for {
				var version eventstore.Version
				free := 0
				for e, err := range store.ReadStream(context.Background(), id, eventstore.Range{}) {
					if err != nil {
						return eventstore.AppendResult{}, err
					}
					version = e.Version
					if e.Type == "stock.added" {
						free++
					} else {
						free--
					}
				}
				if free == 0 {
					return eventstore.AppendResult{}, errSoldOut
				}
				result, err := store.Append(context.Background(), eventstore.To(id, eventstore.Exactly(version), event("stock.reserved", "1")))
				if !errors.Is(err, eventstore.ErrConflict) {
					return result, err
				}
			}
		}) {
			switch {
			case o.err == nil:
				reserved++
			case errors.Is(o.err, errSoldOut):
				soldOut++
			default:
				t.Errorf("append: %v", o.err)
			}
		}
		if reserved != 1 || soldOut != 1 {
			t.Errorf("got %d reserved and %d sold out, want one of each", reserved, soldOut)
		}
	})
}

var errSoldOut = errors.New("eventstoretest: sold out")

// wantOneWinner races 32 appends that all expect the given version, and checks that exactly one succeeds. It then
// checks that the stream is still writable.
func wantOneWinner(t *testing.T, store eventstore.Store, id eventstore.StreamID, version eventstore.Version, write func(i int) eventstore.Write) {
	t.Helper()
	wins, size := 0, 0
	for i, o := range concurrently(32, func(i int) (eventstore.AppendResult, error) { return store.Append(context.Background(), write(i)) }) {
		var conflict *eventstore.ConflictError
		switch {
		case o.err == nil:
			wins++
			size = len(write(i).Events)
		case !errors.As(o.err, &conflict):
			t.Errorf("append %d: got %v, want a ConflictError", i, o.err)
		case conflict.Stream != id || conflict.Actual <= version:
			t.Errorf("append %d: spurious conflict: %v", i, conflict)
		}
	}
	if wins != 1 {
		t.Fatalf("%d of 32 appends with the same expected version succeeded, want 1", wins)
	}
	after := version + eventstore.Version(size)
	wantLength(t, store, id, int(after))
	result := mustAppend(t, store, eventstore.To(id, eventstore.Exactly(after), event("race.after", uuid.NewString())))
	wantVersions(t, result, map[eventstore.StreamID]eventstore.Version{id: after + 1})
}

// testWriteSkew races two appends, each of which checks the stream that the other writes. Exactly one must succeed. The
// rounds cover both existing and missing streams, because a missing stream is harder to lock.
func testWriteSkew(t *testing.T, open Open) {
	store := open(t)
	rounds := reducedRounds(10_000)
	const workers = 4
	runConcurrently(t, workers, func(w int) error {
		for round := w; round < rounds; round += workers {
			if err := skewRound(store, round); err != nil {
				return fmt.Errorf("round %d: %w", round, err)
			}
		}
		return nil
	})
}

func skewRound(store eventstore.Store, round int) error {
	a, b := newStream("skew"), newStream("skew")
	versions := map[eventstore.StreamID]eventstore.Version{}
	for i, id := range []eventstore.StreamID{a, b} {
		if round>>i&1 == 1 {
			if _, err := store.Append(context.Background(), eventstore.To(id, eventstore.NoStream, event("skew.before", ""))); err != nil {
				return fmt.Errorf("prepare: %w", err)
			}
			versions[id] = 1
		}
	}
	decide := func(read, write eventstore.StreamID) (eventstore.AppendResult, error) {
		return store.Append(context.Background(),
			eventstore.Check(read, eventstore.Exactly(versions[read])),
			eventstore.To(write, eventstore.Exactly(versions[write]), event("skew.decided", "")))
	}
	wins := 0
	for _, o := range concurrently(2, func(i int) (eventstore.AppendResult, error) {
		if i == 0 {
			return decide(a, b)
		}
		return decide(b, a)
	}) {
		var conflict *eventstore.ConflictError
		switch {
		case o.err == nil:
			wins++
		case !errors.As(o.err, &conflict):
			return fmt.Errorf("append returned %w, want a conflict", o.err)
		case conflict.Actual != versions[conflict.Stream]+1:
			return fmt.Errorf("spurious conflict: %w", conflict)
		}
	}
	if wins != 1 {
		return fmt.Errorf("%d of 2 appends succeeded, want 1 (streams at versions %d and %d)",
			wins, versions[a], versions[b])
	}
	return nil
}
