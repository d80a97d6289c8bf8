package runtime

import (
	"testing"
	"time"
)

func TestBatchOfLocalStepsShrinksOnlyIfThatSavesTime(t *testing.T) {
	const limit = 5 * time.Second
	for _, c := range []struct {
		fixed, perEvent time.Duration
		least, most     int64
	}{
		{fixed: 2 * time.Second, perEvent: time.Millisecond, least: 500, most: 500},
		{perEvent: 100 * time.Millisecond, least: 10, most: 13},
		{perEvent: 10 * time.Second, least: 1, most: 1},
	} {
		for _, first := range []int64{1, firstBatch} {
			var l localState
			l.batch.Store(first)
			for range 30 {
				n := l.batch.Load()
				l.fitBatch(int(n), 500, 0, decidingTime{took: min(c.fixed+time.Duration(n)*c.perEvent, limit), limit: limit})
			}
			if got := l.batch.Load(); got < c.least || got > c.most {
				t.Errorf("%+v: batches went from %d to %d events", c, first, got)
			}
		}
	}
}
