package overview

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func TestInferredCauseHidesNoBlocker(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	gone := &blocking.Standbys{Names: "s1", Required: 1}
	process := func(silent time.Duration) []report.Process {
		return []report.Process{{State: report.Alive, Seen: now.Add(-silent), Leases: []report.Lease{{}}}}
	}
	for name, c := range map[string]struct {
		Reading
		want string
	}{
		"absent, and work succeeds": {Reading{absent: gone, Processes: process(0)}, "[safe_head_stalled]"},
		"absent, and nothing runs":  {Reading{absent: gone}, "[standby_missing safe_head_stalled]"},
		"the blocker commits":       {Reading{Standbys: gone, Processes: process(0)}, "[standby_missing]"},
		"the blocker is idle":       {Reading{Standbys: &blocking.Standbys{Required: 1, Unaffected: []int{8}}}, "[standby_missing safe_head_stalled]"},
		"read-only for others":      {Reading{readOnly: true, Processes: process(0)}, "[safe_head_stalled]"},
		"read-only":                 {Reading{readOnly: true, Processes: process(20 * time.Second)}, "[writes_failing safe_head_stalled]"},
	} {
		r := c.Reading
		r.At = now
		r.Log = Log{Blocker: &Blocker{PID: 8}, Stall: time.Minute}
		r.weighSettings()
		r.diagnose()
		var lines []Kind
		for _, p := range r.Attention() {
			lines = append(lines, p.Kind)
		}
		if got := fmt.Sprint(lines); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
