package demand

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestNeedLastsFromItsFirstHolderUntilAfterItsLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Board
		var begun, ended atomic.Int32
		go b.Need.While(t.Context(), func(ctx context.Context) {
			begun.Add(1)
			<-ctx.Done()
			ended.Add(1)
		})
		after := func(d time.Duration, when string, wantBegun, wantEnded int32) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if begun.Load() != wantBegun || ended.Load() != wantEnded {
				t.Fatalf("%s: listening has begun %d times and ended %d times, want %d and %d", when, begun.Load(), ended.Load(), wantBegun, wantEnded)
			}
		}
		after(time.Hour, "without a holder", 0, 0)

		first, second := NewPace("a"), NewPace("b")
		first.Join(&b)
		after(0, "when a worker has joined", 1, 0)
		second.Join(&b)
		first.Leave()
		first.Leave()
		after(time.Hour, "with one worker left", 1, 0)
		second.Leave()
		after(linger-time.Millisecond, "soon after the last worker", 1, 0)
		after(time.Millisecond, "long after the last worker", 1, 1)

		for range 10 {
			b.Need.Hold()()
			after(linger/2, "between the waits of a reader", 2, 1)
		}
		after(linger/2, "long after its last wait", 2, 2)
	})
}
