package mirror

import (
	"testing"
	"time"
)

func claimOf(rows int) *claim { return &claim{marks: make([]mark, rows), full: true} }

func TestOutageIsProbedAboutOnceASecond(t *testing.T) {
	q := newQueues()[0]
	var now time.Time
	calls := 0
	for end := now.Add(time.Hour); now.Before(end); now = q.notBefore {
		q.failed(claimOf(q.size), now, now)
		calls++
	}
	if calls < 3600 || calls > 3800 {
		t.Errorf("an outage of an hour gets %d calls", calls)
	}
}

func TestRowThatFailsSlowlyLeavesTimeForOthers(t *testing.T) {
	all := newQueues()
	refused := all[len(all)-1]
	var now time.Time
	refused.failed(claimOf(1), now.Add(-10*time.Second), now)
	all.succeeded(all[0], claimOf(1), now)
	all.hurry()
	if pause := refused.notBefore.Sub(now); pause != 90*time.Second {
		t.Errorf("after a call of 10 s, the rejected row waits for %v", pause)
	}
}
