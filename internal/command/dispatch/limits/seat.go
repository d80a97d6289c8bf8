package limits

import (
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
)

const (
	// takingDelay is the wait for a lease that may be free. It is short enough for a command to stay in memory.
	takingDelay = 100 * time.Millisecond
	// A handler is cancelled when its lease has less than lastMoment left.
	lastMoment = 40 * time.Millisecond
	// trustWaiting is how long a dispatcher's report of its waiting lanes counts.
	trustWaiting = 3 * time.Second
	// A shard whose turn has come has turnGrace to use it. Otherwise it gets no turn reserved until turnPenalty has passed.
	turnGrace, turnPenalty = 250 * time.Millisecond, 2 * time.Second
	turnPoll               = 5 * time.Millisecond
)

// Seat is one dispatcher's access to one limit.
type Seat struct {
	member  *Member
	limit   *stage.Limit
	limiter *limiter
	// own is the lease in the dispatcher's store. home is that in the directory if shards share the limit, and otherwise own.
	home, own *lease

	running    int
	waiting    map[queue.Lane]struct{} // the lanes that have a command which only the limit delays
	reportedAt time.Time               // of waiting
	calledAt   time.Time               // since when other shards leave a turn to this one, or zero
}

func (s *Seat) lock() (unlock func()) {
	s.member.group.mu.Lock()
	return s.member.group.mu.Unlock
}

// Interval returns the least time between two attempts.
func (s *Seat) Interval() time.Duration { return s.limiter.interval() }

// Want records that a lane has a command which only the limit delays. The process then tries to become the keeper.
func (s *Seat) Want(lane queue.Lane) {
	defer s.lock()()
	s.waiting[lane] = struct{}{}
	s.reportedAt = time.Now()
	s.request(s.reportedAt)
}

// SetWaiting is [Seat.Want] for the lanes of all limits, and withdraws all other lanes.
func (m *Member) SetWaiting(lanes map[*Seat][]queue.Lane) {
	m.group.mu.Lock()
	defer m.group.mu.Unlock()
	now := time.Now()
	for _, s := range m.seats {
		clear(s.waiting)
		for _, lane := range lanes[s] {
			s.waiting[lane] = struct{}{}
		}
		if s.reportedAt = now; len(s.waiting) == 0 {
			s.calledAt = time.Time{}
		}
		s.request(now)
	}
}

// hasDemand reports whether the dispatcher has a command that the rate admits soon.
func (s *Seat) hasDemand(now time.Time) bool {
	return len(s.waiting) > 0 && !s.member.left && now.Sub(s.reportedAt) < trustWaiting && s.limiter.next.Sub(now) < maxRenewEvery
}

// request asks for the leases that the waiting commands lack.
func (s *Seat) request(now time.Time) {
	if !s.hasDemand(now) {
		return
	}
	s.home.request(now)
	if s.own != s.home && s.homeDelay(now) == 0 {
		s.own.request(now)
	}
}

func (s *Seat) homeDelay(now time.Time) time.Duration {
	if s.home != s.own && s.home.isUnreachable(now) {
		return 0
	}
	return s.home.delay(now)
}

func (s *Seat) delay(now time.Time) time.Duration {
	return max(s.limiter.next.Sub(now), s.homeDelay(now), s.own.delay(now))
}

// Delay returns how long the limit admits no attempt in this process, however many places are free.
func (s *Seat) Delay() time.Duration {
	defer s.lock()()
	return s.delay(time.Now())
}

// Places returns how many places under the limit are in use, and how many it has. all is 0 if it has no such bound.
func (s *Seat) Places() (used, all int) {
	defer s.lock()()
	return s.limiter.running + s.limiter.abandoned().All, s.limiter.Concurrency
}

// PlaceDelay returns 0 if a tenant would get a place after the planned attempts, and otherwise when to ask again.
func (s *Seat) PlaceDelay(tenant string, planned Extra) time.Duration {
	defer s.lock()()
	return s.placeDelay(tenant, planned, time.Now())
}

func (s *Seat) placeDelay(tenant string, planned Extra, now time.Time) time.Duration {
	abandoned := s.limiter.abandoned()
	wait := s.limiter.placeDelay(tenant, planned, abandoned, now)
	if wait > 0 {
		return wait
	}
	for _, other := range s.limiter.seats {
		if other != s && other.goesBefore(tenant, planned, abandoned, now) {
			wait = turnPoll
		}
	}
	return wait
}

// goesBefore reports whether a tenant of this shard gets the next turn instead of a tenant of another. It then wakes
// the dispatcher.
func (s *Seat) goesBefore(tenant string, planned, abandoned Extra, now time.Time) bool {
	m := s.limiter
	if now.Sub(s.calledAt) > turnPenalty {
		s.calledAt = time.Time{}
	}
	if !s.hasDemand(now) || s.missedTurn(now) || s.own.delay(now) > takingDelay {
		return false
	}
	for lane := range s.waiting {
		if m.precedes(lane.Tenant, tenant, planned.ByTenant[tenant]) && m.placeDelay(lane.Tenant, planned, abandoned, now) == 0 {
			if s.calledAt.IsZero() && !m.next.After(now) {
				s.calledAt = now
				s.member.cfg.Wake()
			}
			return true
		}
	}
	return false
}

func (s *Seat) missedTurn(now time.Time) bool {
	return !s.calledAt.IsZero() && now.Sub(s.calledAt) > turnGrace
}

// Start counts an attempt, if the limit admits it. Call [Seat.Finish] when it has ended.
func (s *Seat) Start(lane queue.Lane) (admitted bool) {
	defer s.lock()()
	now := time.Now()
	if s.delay(now) > 0 || s.placeDelay(lane.Tenant, Extra{}, now) > 0 {
		return false
	}
	s.limiter.start(lane.Tenant, now)
	s.running++
	delete(s.waiting, lane)
	for _, each := range s.limiter.seats {
		if each == s || !each.missedTurn(now) {
			each.calledAt = time.Time{}
		}
	}
	s.noteUse(now)
	return true
}

// Finish frees the place of an attempt. answered means that it has ended with a success or a refusal.
func (s *Seat) Finish(tenant string, took time.Duration, answered bool) {
	defer s.lock()()
	now := time.Now()
	s.limiter.finish(tenant, took, answered, now)
	s.running--
	s.noteUse(now)
}

func (s *Seat) noteUse(now time.Time) {
	for _, l := range []*lease{s.home, s.own} {
		if l.usedAt = now; l.yielding {
			l.notify()
		}
	}
	for _, other := range s.limiter.seats {
		if other != s && other.hasDemand(now) {
			other.member.cfg.Wake()
		}
	}
}

// Lost reports whether the running handlers must be cancelled, because another process may take their places.
func (s *Seat) Lost() bool {
	defer s.lock()()
	return s.limiter.Concurrency > 0 && !s.own.isHeld(time.Now())
}
