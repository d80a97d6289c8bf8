package timers

import (
	"container/heap"
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
)

// entry is a timer in the hands of this process.
type entry struct {
	Timer
	fireAt   time.Time           // by Runner.now
	leaseEnd time.Time           // when the lease passes, by Runner.now, and rather too soon
	alone    bool                // to be handled without others
	lost     bool                // not this process's any more, and still in the heap
	outage   backoff.Exponential // delays while the database is unavailable
}

// entryHeap is a heap, the first to fire on top.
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

// track holds what was claimed by a statement that was sent at the given time. How long is a difference of two times of the
// database, counted from when its answer came: that the clocks differ does not matter.
func (r *Runner) track(list []Timer, sent time.Time) {
	received := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.setState(Running, "") {
		r.log.Info("timers are claimed again")
	}
	for _, t := range list {
		e := &entry{Timer: t, fireAt: t.Visible, leaseEnd: t.LeasedUntil, alone: t.Attempts > 0}
		if r.cfg.Clock == nil {
			e.fireAt, e.leaseEnd = received.Add(t.Visible.Sub(t.ClaimedAt)), sent.Add(r.cfg.Lease)
		}
		heap.Push(&r.held, e)
	}
	r.tracked += len(list)
	if len(list) > 0 {
		notify(r.wakeDispatch)
	}
}

// dispatchLoop hands timers to the handler when they are due and a worker is free.
func (r *Runner) dispatchLoop(ctx context.Context) {
	for ctx.Err() == nil {
		backoff.SleepOrWake(ctx, r.dispatch(), r.wakeDispatch)
	}
}

// dispatch begins as many calls as it can, and returns how long there is nothing to do.
func (r *Runner) dispatch() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	for r.session.ctx.Err() == nil && r.hasFreeWorker() {
		group := r.popDueGroup(now)
		if len(group) == 0 {
			break
		}
		r.startCall(group)
	}
	if len(r.held) == 0 || !r.hasFreeWorker() {
		return r.cfg.Poll
	}
	return min(max(r.held[0].fireAt.Sub(now), 0), r.cfg.Poll)
}

func (r *Runner) hasFreeWorker() bool {
	hung := 0
	for c := range r.calls {
		if c.hung {
			hung++
		}
	}
	return len(r.calls)-min(hung, maxHung) < r.cfg.Workers
}

// popDueGroup takes the next group from the heap. Timers whose leases have passed are left to whoever claims them.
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

// markLost notes that a timer is not this process's any more.
func (r *Runner) markLost(e *entry) {
	e.lost = true
	r.status.Lost++
	r.untrack(1)
}

// untrack notes that timers have left the hands of this process.
func (r *Runner) untrack(n int) {
	r.tracked -= n
	if 2*r.tracked <= 3*r.cfg.Batch { // free is not 0
		notify(r.hasRoom)
	}
}

// renewLoop keeps the leases of what is held and handled.
func (r *Runner) renewLoop(ctx context.Context, s *session) {
	wait := r.cfg.Lease / 6
	if r.cfg.Clock != nil {
		wait = min(wait, r.cfg.Poll)
	}
	for backoff.Sleep(ctx, wait) {
		r.renew(s)
	}
}

// renew renews leases of which a third has passed.
func (r *Runner) renew(s *session) {
	entries := r.dueForRenewal()
	if len(entries) == 0 {
		return
	}
	ctx, cancel := s.latency.WithTimeout(s.workCtx, r.cfg.Lease/3)
	defer cancel()
	select {
	case r.leaseLock <- struct{}{}:
	case <-ctx.Done():
		return
	}
	sent := r.now()
	held, err := Renew(ctx, s.leases, r.cfg.Schema, r.sqlNow(), r.cfg.Lease, timersOf(entries))
	<-r.leaseLock
	if err != nil {
		r.recordDBError(s, err)
		return
	}
	until := make(map[int64]time.Time, len(held)) // by ID
	for _, t := range held {
		until[t.ID] = t.LeasedUntil
		if r.cfg.Clock == nil {
			until[t.ID] = sent.Add(r.cfg.Lease)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	inHeap := make(map[*entry]bool, len(r.held))
	for _, e := range r.held {
		inHeap[e] = true
	}
	for _, e := range entries {
		if end, ok := until[e.ID]; ok {
			e.leaseEnd = end
		} else if inHeap[e] && !e.lost { // what a call has may be finished meanwhile, and its handler finds out
			r.markLost(e)
		}
	}
}

func (r *Runner) dueForRenewal() []*entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	threshold := r.now().Add(r.cfg.Lease - r.cfg.Lease/3)
	var list []*entry
	collect := func(entries []*entry) {
		for _, e := range entries {
			if !e.lost && !e.leaseEnd.After(threshold) {
				list = append(list, e)
			}
		}
	}
	collect(r.held)
	for c := range r.calls {
		if !c.abandoned {
			collect(c.entries)
		}
	}
	return list
}
