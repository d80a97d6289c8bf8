package groupcommit

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/daybook-go/daybook/internal/command/chain"
)

// A connection that hangs must not stop a stream for as long as the callers of its batch are willing to wait.
func TestHungBatchReleasesItsFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reply := make(chan struct{})
		q := &Queue[string]{Workers: 1, Commit: func(take func() (context.Context, []string)) ([]bool, error) {
			take()
			<-reply
			return []bool{true}, nil
		}}
		hung := &chain.Link{Fate: chain.NewFate(), Queued: func() {}}
		go func() {
			if committed, _, err := q.Follow(t.Context(), hung, []uint64{1}, nil, 1, "hung"); !committed || err != nil {
				t.Errorf("the late commit was reported as %t, %v", committed, err)
			}
		}()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), 2*hangTimeout)
		defer cancel()
		next := &chain.Link{Fate: chain.NewFate(), After: []*chain.Fate{hung.Fate}, Queued: func() {}}
		if committed, overtaken, err := q.Follow(ctx, next, []uint64{1}, nil, 1, "next"); committed || !overtaken || err != nil {
			t.Errorf("got committed %t, overtaken %t and %v, want the follower to decide again", committed, overtaken, err)
		}
		if !hung.Fate.Failed() {
			t.Error("new commands still build on the hung append")
		}
		close(reply)
		synctest.Wait()
	})
}
