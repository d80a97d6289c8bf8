package consumer

import "time"

const (
	// overlapPatience is how long a worker waits for overlapping commits to leave a gap by themselves.
	overlapPatience = 100 * time.Millisecond
	// A worker holds back new transactions for up to firstSeparation, and for twice as long after each failure. A slow
	// database extends these times.
	firstSeparation, lastSeparation = 2 * time.Second, 8 * time.Second
	// After a failure with lastSeparation, a worker shows parts of commits, and tries again once per separationRetry.
	separationRetry = time.Minute
)

// overlap is an extent of commits that reaches beyond the safe head. It has no end while each transaction with several
// appends begins before the previous one commits, as when all of them wait for one account.
type overlap struct {
	last  int64         // of the extent, when the worker last saw it
	due   time.Time     // of the next attempt
	limit time.Duration // of the next attempt; above lastSeparation if all have failed
	took  time.Duration // by the worker's last attempt that succeeded, on any extent
}

// endOverlap separates the commits if their extent at the safe head keeps growing. It reports whether it has given up and
// cut that extent. An extent that does not grow waits for a single transaction, and holding back others would not help.
func (l *batchLoop) endOverlap(head int64) (cut bool) {
	o, outline := &l.appends.overlap, &l.appends.outline
	e, open := outline.commits.extents.SplitAt(head)
	if !open || e.Last <= o.last {
		return false
	}
	now := time.Now()
	if e.First > o.last {
		*o = overlap{due: now.Add(overlapPatience), limit: firstSeparation, took: o.took}
	}
	o.last = e.Last
	if now.Before(o.due) {
		return false
	}
	if o.limit > lastSeparation {
		o.due = now.Add(separationRetry)
		o.limit = lastSeparation
		l.cutExtent(&outline.commits, partOfCommit, e, cutOverlapping)
		return true
	}
	limit := l.Pool.Latency.Extend(min(max(o.limit, 2*o.took), lastSeparation))
	if separated, _ := l.eventLog().SeparateCommits(l.Held, limit); separated { // the next read reports an outage
		o.took = time.Since(now)
		o.due = time.Now().Add(overlapPatience)
	} else {
		o.limit *= 2
		o.due = now.Add(limit + overlapPatience) // another worker may be trying for that long
	}
	return false
}
