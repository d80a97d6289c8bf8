package versions

import (
	"testing"
	"time"
)

func TestRateOfASlowBuildCountsWholeBatches(t *testing.T) {
	const batch, batchSeconds, commits = 2200, 11, 3
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	w := watch{checkpointAt: start}
	var stored float64
	for second := 1; second <= (commits+2)*batchSeconds; second++ {
		checkpoint := int64(batch * min(second/batchSeconds, commits))
		if rate, known := w.measure(checkpoint, start.Add(time.Duration(second)*time.Second)); known {
			stored = rate
		}
		want := float64(batch / batchSeconds)
		if second < batchSeconds || second == (commits+2)*batchSeconds { // before the first commit, and after two missing ones
			want = 0
		}
		if stored != want {
			t.Fatalf("after %d s, the rate is %v, want %v", second, stored, want)
		}
	}
}
