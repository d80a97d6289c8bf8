package admission

import "time"

// Every function in this file requires g.mu to be held.

// dispatch admits waiters while slots are free, and rejects the expired waiters that it meets. Afterwards either the
// queue is empty or all slots are in use. Code that frees a slot must call dispatch.
func (g *Gate) dispatch(now time.Time) {
	for rank := range g.queues {
		q := &g.queues[rank]
		for w := q.next(); w != nil; w = q.next() {
			if reason := g.expiryReason(now, w); reason != "" {
				g.evict(now, w, reason)
				continue
			}
			permit, ok := g.limiter.tryAcquire()
			if !ok {
				return
			}
			q.removeAndRotate(w)
			g.waiting--
			g.notify(w, now, g.admit(now, permit))
		}
	}
}

// makeRoom evicts a waiter from the full queue to make room for r. It prefers the lowest class below r's. Otherwise it
// picks the tenant of r's class with the most waiters, if that tenant would still have as many as r's tenant. If no
// waiter qualifies, it returns the reason to reject r.
func (g *Gate) makeRoom(now time.Time, r Request) Reason {
	for rank := len(g.queues) - 1; rank > r.Class.rank(); rank-- {
		if t := g.queues[rank].longest(); t != nil {
			g.evict(now, t.newest(), Displaced)
			return ""
		}
	}
	own := &g.queues[r.Class.rank()]
	queued := own.countOf(r.Tenant)
	if t := own.longest(); t != nil && t.waiting.Len() >= queued+2 {
		g.evict(now, t.newest(), OverShare)
		return ""
	}
	// The tenant is over its share if it has more waiters than the average tenant.
	if queued*len(own.tenants) > own.count {
		return OverShare
	}
	return QueueFull
}

func (g *Gate) evict(now time.Time, w *waiter, reason Reason) {
	g.remove(w)
	g.notify(w, now, g.reject(now, reason))
}

// remove takes w out of the queue. The caller must then give w a decision.
func (g *Gate) remove(w *waiter) {
	g.queues[w.class.rank()].remove(w)
	g.waiting--
}

func (g *Gate) notify(w *waiter, now time.Time, d decision) {
	d.waited = now.Sub(w.enqueuedAt)
	w.decision = d
	close(w.decided)
}

// missesDeadline reports whether the deadline has passed, or will pass before a request could finish. An idle gate
// ignores the latency estimate: an estimate that rejected every request would never be corrected.
func (g *Gate) missesDeadline(now, deadline time.Time) bool {
	if deadline.IsZero() {
		return false
	}
	if g.running == 0 {
		return !now.Before(deadline)
	}
	return now.Add(g.estimator.serviceTime).After(deadline)
}

// expiryReason returns the reason to reject w now, or "" if w can keep waiting.
func (g *Gate) expiryReason(now time.Time, w *waiter) Reason {
	switch {
	case g.missesDeadline(now, w.deadline):
		return Stale
	case !now.Before(w.expiresAt):
		return WaitedTooLong
	}
	return ""
}

func (g *Gate) admit(now time.Time, permit permit) decision {
	g.running++
	g.counters.admitted++
	return g.withLoad(decision{pass: &Pass{gate: g, permit: permit, start: now}})
}

func (g *Gate) reject(now time.Time, reason Reason) decision {
	g.counters.shed.add(reason)
	return g.withLoad(decision{reason: reason, retryAfter: g.estimator.recordRejection(now, g.waiting, g.limiter.limit())})
}

func (g *Gate) withLoad(d decision) decision {
	d.queueLen, d.limit = g.waiting, g.limiter.limit()
	return d
}
