package admission

import "time"

// Shed counts the requests that a gate has rejected since it was created, by [Reason].
type Shed struct {
	QueueFull, Displaced, OverShare, WaitedTooLong, Stale uint64
}

// Total returns the number of rejected requests.
func (s Shed) Total() uint64 {
	return s.QueueFull + s.Displaced + s.OverShare + s.WaitedTooLong + s.Stale
}

func (s *Shed) add(reason Reason) {
	switch reason {
	case QueueFull:
		s.QueueFull++
	case Displaced:
		s.Displaced++
	case OverShare:
		s.OverShare++
	case WaitedTooLong:
		s.WaitedTooLong++
	case Stale:
		s.Stale++
	}
}

// Stats is a snapshot of a gate's state and counters.
type Stats struct {
	// Critical, Normal and Bulk are the numbers of queued requests in each class. Tenants is the number of tenants with
	// queued requests; a tenant counts once per class.
	Critical, Normal, Bulk, Tenants int
	// Running is the number of admitted requests that have not finished. It excludes those of class Operator, which
	// Operators counts. Limit is the current concurrency limit. Running can exceed it for a while after the limit has
	// fallen.
	Running, Operators, Limit int
	// Admitted and Cancelled are totals since the gate was created. Cancelled counts the requests whose context ended
	// before they were admitted.
	Admitted, Cancelled uint64
	Shed                Shed
	// ServiceTime is the estimated duration of an admitted request. Pace is the estimated time between completions
	// while all slots are in use. Both are 0 before the first measurement.
	ServiceTime, Pace time.Duration
}

// Waiting returns the number of queued requests.
func (s Stats) Waiting() int { return s.Critical + s.Normal + s.Bulk }

// Stats returns the current state of the gate. It takes one lock and does not allocate.
func (g *Gate) Stats() Stats {
	g.mu.Lock()
	defer g.mu.Unlock()
	limit := g.limiter.limit()
	s := Stats{
		Critical: g.queues[Critical.rank()].count, Normal: g.queues[Normal.rank()].count, Bulk: g.queues[Bulk.rank()].count,
		Running: g.running, Operators: g.operators, Limit: limit,
		Admitted: g.counters.admitted, Cancelled: g.counters.cancelled, Shed: g.counters.shed,
		ServiceTime: g.estimator.serviceTime, Pace: g.estimator.pace(limit),
	}
	for rank := range g.queues {
		s.Tenants += len(g.queues[rank].tenants)
	}
	return s
}
