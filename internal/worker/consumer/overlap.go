package consumer

import (
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// overlapPatience is how long a worker waits for overlapping commits to leave a gap by themselves.
	overlapPatience = 100 * time.Millisecond
	// A worker holds back new transactions for up to firstSeparation, and for twice as long after each failure. A slow
	// database extends these times.
	firstSeparation, lastSeparation = 2 * time.Second, 32 * time.Second
	// After a failure with lastSeparation, a worker tries again once per separationRetry.
	separationRetry = time.Minute
)

// overlap is an extent of commits that reaches beyond the safe head. It has no end while each transaction with several
// appends begins before the previous one commits, as when all of them wait for one account.
type overlap struct {
	last  int64         // of the extent, when the worker last saw it
	due   time.Time     // of the next attempt
	limit time.Duration // of the next attempt
	took  time.Duration // by the worker's last attempt that succeeded, on any extent
}

// endOverlap separates the commits if their extent at the safe head keeps growing. An extent that does not grow waits for a
// single transaction, and holding back others would not help.
func (l *batchLoop) endOverlap(head int64) {
	o := &l.appends.overlap
	e, open := l.appends.outline.Commits.SplitAt(head)
	if !open || e.Last <= o.last {
		return
	}
	now := time.Now()
	if e.First > o.last {
		*o = overlap{due: now.Add(overlapPatience), limit: firstSeparation, took: o.took}
	}
	o.last = e.Last
	if now.Before(o.due) {
		return
	}
	limit := l.Pool.Latency.Extend(min(max(o.limit, 2*o.took), lastSeparation))
	separated, err := l.eventLog().SeparateCommits(l.Held, limit) // the next read reports an outage
	if separated {
		o.took = time.Since(now)
		o.due = time.Now().Add(overlapPatience)
		return
	}
	if pgsql.Is(err, pgsql.LockNotAvailable) {
		l.w.Logger().Warn("the projection waits, because slow transactions with several appends keep overlapping",
			"position", e.First, "remedy", "commit soon after a transaction's first append")
	}
	o.due = now.Add(limit + overlapPatience) // another worker may be trying for that long
	if o.limit == lastSeparation {
		o.due = o.due.Add(separationRetry)
	}
	o.limit = min(2*o.limit, lastSeparation)
}
