package consumer

import "time"

const (
	// overlapPatience is how long a worker waits for overlapping commits to leave a gap by themselves.
	overlapPatience = 100 * time.Millisecond
	// separationLimit is the longest time for which a worker holds back new transactions. A slow database extends it.
	separationLimit = 2 * time.Second
	// After maxSeparations that have failed, a worker shows parts of commits, and tries again once per separationRetry.
	maxSeparations  = 3
	separationRetry = time.Minute
)

// overlap is an extent of commits that reaches beyond the safe head. It has no end while each transaction with several
// appends begins before the previous one commits, as when all of them wait for one account.
type overlap struct {
	last     int64 // of the extent, when the worker last saw it
	due      time.Time
	failures int
}

// endOverlap separates the commits if their extent at the safe head keeps growing. It reports whether it has given up and
// cut that extent. An extent that does not grow waits for a single transaction, and holding back others would not help.
func (l *batchLoop) endOverlap(head int64) (cut bool) {
	o, outline := &l.appends.overlap, &l.appends.outline
	e, open := outline.commits.extents.SplitAt(head)
	if !open || e.Last <= o.last {
		return false
	}
	if e.First > o.last {
		*o = overlap{due: time.Now().Add(overlapPatience)}
	}
	o.last = e.Last
	if time.Now().Before(o.due) {
		return false
	}
	began, limit := time.Now(), l.Pool.Latency.Extend(separationLimit)
	if separated, _ := l.eventLog().SeparateCommits(l.Held, limit); separated { // the next read reports an outage
		o.due = time.Now().Add(overlapPatience)
		return false
	}
	o.failures++
	o.due = began.Add(limit + overlapPatience) // another worker may be trying for that long
	if o.failures < maxSeparations {
		return false
	}
	o.due = began.Add(separationRetry)
	l.cutExtent(&outline.commits, partOfCommit, e, cutOverlapping)
	return true
}
