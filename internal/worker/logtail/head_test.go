package logtail

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFollowerOfTheHeadIsNeverThrottled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, ctx, start := newLog(), Follow(t.Context()), time.Now()
		for at := range int64(24) {
			l.append("other", 1)
			if l.EndsAt(ctx, at) {
				t.Fatalf("EndsAt(%d) is true although an event follows", at)
			}
			l.rest(ctx, at+1)
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("throttled for %v, want no delay", d)
		}
	})
}
