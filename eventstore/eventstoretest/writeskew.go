package eventstoretest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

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
