package deadletter

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A large discard pauses between batches, so that the worker can commit.
func TestWorkerCommitsDuringLargeDiscard(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	const n = 3*discardBatch + 1
	for i := range n {
		wk.fail(fx.append(fmt.Sprint("s", i), "x"), "odd")
	}
	done := make(chan error, 1)
	go func() {
		d, err := fx.letters.Discard(t.Context(), Matching(Filter{Consumer: "orders", Version: 1}), operator)
		if len(d.Letters) != n || d.Left != 0 {
			err = fmt.Errorf("%d dead letters discarded, %d left: %w", len(d.Letters), d.Left, err)
		}
		done <- err
	}()
	work := time.NewTicker(discardPause / 5) // the simulated duration of a worker's batch
	defer work.Stop()
	committed := 0
	for {
		wk.acquire()
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
			if committed < n/discardBatch { // at least one commit per pause
				t.Errorf("got %d worker commits during the discard, want at least one per pause", committed)
			}
			return
		case <-work.C:
		}
		if err := wk.commit(t.Context(), wk.checkpoint, wk.set.Change()); err == nil {
			committed++
		}
	}
}
