package timers

import (
	"container/heap"
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// entry is a timer that this process has claimed. Its times are on the clock of Runner.now.
type entry struct {
	Timer
	fireAt   time.Time
	leaseEnd time.Time           // a conservative estimate of the lease's expiry
	alone    bool                // handle it in a call of its own
	lost     bool                // this process no longer owns it, but it may still be in the heap
	outage   backoff.Exponential // delays while the database is unavailable
	resumeAt time.Time           // the real time at which such a delay ends
}

// entryHeap is a min-heap of entries, ordered by fireAt.
type entryHeap []*entry

func (q entryHeap) Len() int { return len(q) }
func (q entryHeap) Less(i, j int) bool {
	return q[i].fireAt.Before(q[j].fireAt) || q[i].fireAt.Equal(q[j].fireAt) && q[i].ID < q[j].ID
}
func (q entryHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *entryHeap) Push(x any)   { *q = append(*q, x.(*entry)) }
func (q *entryHeap) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return e
}

// track adds the result of a claim to the heap; sent is when the claim was sent. Each timer's delay is a difference of
// two database times, so clock skew between process and database does not matter. With first, the timers are due, and
// fire before all others.
func (r *Runner) track(list []Timer, sent time.Time, first bool) {
	received := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.setState(Running, "") {
		r.log.Info("database is available again; claiming timers")
	}
	for _, t := range list {
		e := &entry{Timer: t, fireAt: t.Visible, leaseEnd: t.LeasedUntil, alone: t.Attempts > 0}
		if r.cfg.Clock == nil {
			e.fireAt, e.leaseEnd = received.Add(t.Visible.Sub(t.ClaimedAt)), sent.Add(r.cfg.Lease)
		}
		if first {
			e.fireAt = time.Time{}
		}
		heap.Push(&r.held, e)
	}
	r.tracked += len(list)
	if len(list) > 0 {
		backoff.Wake(r.wakeDispatch)
	}
}

// dispatchLoop calls the handler whenever timers are due and a worker is free.
func (r *Runner) dispatchLoop(ctx context.Context) {
	for ctx.Err() == nil {
		backoff.SleepOrWake(ctx, r.dispatch(), r.wakeDispatch)
	}
}

// dispatch starts as many calls as it can, and returns how long to sleep.
func (r *Runner) dispatch() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if r.cfg.Clock != nil {
		r.endOutageDelays(now)
	}
	for r.session.ctx.Err() == nil && r.hasFreeWorker() {
		group := r.popDueGroup(now)
		if len(group) == 0 {
			break
		}
		r.startCall(group)
	}
	if len(r.held) == 0 {
		return r.cfg.Poll
	}
	if !r.hasFreeWorker() {
		if !r.held[0].fireAt.After(now) {
			r.cfg.Window.Want()
		}
		return r.cfg.Poll
	}
	return min(max(r.held[0].fireAt.Sub(now), 0), r.cfg.Poll)
}

// endOutageDelays makes the timers due whose delay has passed in real time, because Config.Clock may stand still. The
// caller holds r.mu.
func (r *Runner) endOutageDelays(now time.Time) {
	for _, e := range r.held {
		if !e.resumeAt.IsZero() && e.fireAt.After(now) && time.Now().After(e.resumeAt) {
			e.fireAt = now
		}
	}
	heap.Init(&r.held)
}

func (r *Runner) hasFreeWorker() bool {
	hung := 0
	for c := range r.calls {
		if c.hung {
			hung++
		}
	}
	return len(r.calls)-min(hung, maxHung) < r.cfg.Workers+r.cfg.Window.Places()
}

// popDueGroup removes the next group of due timers from the heap. It drops timers whose leases have expired, which any
// runner may claim again. The caller holds r.mu.
func (r *Runner) popDueGroup(now time.Time) (group []*entry) {
	for len(r.held) > 0 && len(group) < r.cfg.Group && !r.held[0].fireAt.After(now) {
		if len(group) > 0 && r.held[0].alone {
			break
		}
		e := heap.Pop(&r.held).(*entry)
		switch {
		case e.lost:
		case !e.leaseEnd.After(now):
			r.markLost(e)
		default:
			group = append(group, e)
			if e.alone {
				return group
			}
		}
	}
	return group
}

// markLost records that this process has lost a timer. The caller holds r.mu.
func (r *Runner) markLost(e *entry) {
	e.lost = true
	r.status.Lost++
	r.untrack(1)
}

// untrack frees the capacity of n timers. The caller holds r.mu.
func (r *Runner) untrack(n int) {
	r.tracked -= n
	if 2*r.tracked <= 3*r.batch() { // claimLimit is now positive
		backoff.Wake(r.hasRoom)
	}
}
