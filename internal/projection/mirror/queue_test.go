package mirror

import (
	"math"
	"math/rand/v2"
	"slices"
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

// drain passes rows through a queue as a sender does, and returns the number of calls. A row is true if the target rejects
// it. The target also refuses a batch of more than limit rows.
func drain(rows []bool, limit int) (calls int) {
	all := newQueues()
	q := all[0]
	var now time.Time
	for rows = slices.Clone(rows); len(rows) > 0; calls++ {
		n := min(q.size, len(rows))
		from := 0
		if q.newest {
			from = len(rows) - n
		}
		c := &claim{marks: make([]mark, n), full: n == q.size}
		sent := n <= limit && !slices.Contains(rows[from:from+n], true)
		if sent {
			all.succeeded(q, c, now)
		} else {
			q.failed(c, now, now)
		}
		if sent || n == 1 {
			rows = slices.Delete(rows, from, from+n)
		}
	}
	return calls
}

// A call answers only yes or no, so no method finds a row among 2^k in fewer than k calls.
func TestRejectedRowCostsFewCallsBeyondTheLeastPossible(t *testing.T) {
	const size, seed = 1000, 1
	for _, bad := range []int{1, 3, 10, 30, 100, 250, 500, 900, 1000} {
		layouts := map[string][]int{"at random": rand.New(rand.NewPCG(seed, 0)).Perm(size)[:bad]}
		for i := range bad {
			layouts["evenly"] = append(layouts["evenly"], (i+1)*size/bad-1)
			layouts["in a row"] = append(layouts["in a row"], (size-bad)/2+i)
		}
		for layout, indexes := range layouts {
			rows := make([]bool, size)
			for _, i := range indexes {
				rows[i] = true
			}
			most := float64(bad)*(math.Log2(size/float64(bad))+3) + 12
			calls := drain(rows, maxBatch)
			if float64(calls) > most {
				t.Errorf("%d rejected rows %s cost %d calls, want at most %.0f", bad, layout, calls, most)
			}
		}
	}
}

func TestTargetThatRefusesLargeBatchesGetsFewCalls(t *testing.T) {
	if calls := drain(make([]bool, 10_000), 100); calls > 350 {
		t.Errorf("10,000 rows cost %d calls", calls)
	}
}
