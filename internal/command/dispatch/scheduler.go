package dispatch

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/crash"
)

const (
	// A command that cannot start within linger goes to the table, where any process can claim it.
	linger = 200 * time.Millisecond
	// A command that has run for claimAfter gets a claimed row, so that the checkpoint can pass it.
	claimAfter = time.Second
	// Both times are at least patience for a type that has earned places. Its calls end in waves, and the table would
	// double their cost.
	patience = 3 * time.Second
	// reviewEvery is how often the commands in memory are checked against these times.
	reviewEvery = 20 * time.Millisecond

	shutdownGrace = time.Second
)

// scheduler holds the commands that a dispatcher runs, or will start in a moment. They come from the [leader], which
// reads the source, and from the [claimant], which reads the table of waiting commands. Each of the two commits what
// becomes of its commands: they finish, or leave for the table.
type scheduler struct {
	*Dispatcher
	identity queue.Claimant
	limits   *limits.Member
	held     context.Context // no command starts after it has ended
	work     context.Context // of the handlers; ends shutdownGrace later
	abandon  context.CancelFunc
	group    sync.WaitGroup
	timer    *time.Timer // calls review
	naming   naming

	joinedPauses atomic.Bool

	mu          sync.Mutex
	board       *fair.Board[*chain]
	entries     map[*entry]struct{} // all that are in memory
	chains      map[*chain]struct{}
	running     map[*entry]struct{}
	finished    []*entry // their results are not committed yet
	leaving     []*entry // they are not stored or released yet
	lent        int      // results that wait for their sagas without a worker
	resultBytes int      // total size of the values in finished
	timerAt     time.Time
	// lastPosition is at least that of every command that was sent before those in memory were read.
	lastPosition int64
	switchesAt   time.Time // when board.Halted and board.Paused were read
	leading      *leader   // nil without the lease
	claims       claimsState
	trouble      trouble
	recalling    bool // the claimant commits recalls
}

// chain holds consecutive commands of one key. Only the first can start.
type chain struct {
	entries []*entry
	line    *fair.Line[*chain] // set while the first command waits for a worker
	since   time.Time          // when the first command began to wait or run
}

// newScheduler returns a scheduler that starts commands until ctx ends or stop is called.
func (d *Dispatcher) newScheduler(ctx context.Context) (s *scheduler, stop context.CancelFunc) {
	s = &scheduler{
		Dispatcher: d,
		entries:    map[*entry]struct{}{}, chains: map[*chain]struct{}{}, running: map[*entry]struct{}{},
		claims: claimsState{wake: make(chan struct{}, 1)},
	}
	s.held, stop = context.WithCancel(ctx)
	s.work, s.abandon = context.WithCancel(context.WithoutCancel(ctx))
	s.limits = s.joinLimits(ctx)
	s.identity = s.limits.Identity()
	s.board = fair.NewBoard[*chain](fair.Config{
		Workers: d.cfg.Workers, Places: d.cfg.places, CallsOut: d.callsOut, Lead: d.cfg.BatchSize, Now: d.clock.now, Limits: s.limits,
	})
	s.board.AddressOf = func(c *chain) fair.Address { return c.entries[0].address }
	s.timer = time.AfterFunc(time.Hour, s.review)
	return s, stop
}

// callsOut reports whether the handler of a type may wait for an outside party.
func (d *Dispatcher) callsOut(commandType string) bool {
	return d.handles(commandType) && !inner.Of(d.bus).RouteInfo(commandType).Pure
}

// The methods below need mu, except for review.

// remember counts a command as being in memory, and forget reverses that.
func (s *scheduler) remember(e *entry) {
	s.entries[e] = struct{}{}
	if e.claimed() {
		s.claims.count++
	} else {
		s.leading.count(e, 1)
	}
}

func (s *scheduler) forget(e *entry) {
	delete(s.entries, e)
	if e.claimed() {
		s.claims.count--
	} else {
		s.leading.count(e, -1)
	}
}

// extend adds a command to a chain. If c is nil, it starts a new one.
func (s *scheduler) extend(c *chain, e *entry) *chain {
	if c == nil {
		c = &chain{}
		s.chains[c] = struct{}{}
	}
	c.entries = append(c.entries, e)
	e.chain = c
	return c
}

// mayStart reports whether the source of a command still lets it start.
func (s *scheduler) mayStart(e *entry) bool {
	if s.timeline.hasLeft(e.timeline) {
		return false
	}
	if e.claimed() {
		return s.held.Err() == nil && time.Now().Before(e.claimedUntil)
	}
	return s.leading.held.Err() == nil
}

// enqueue lets the first command of a chain wait for a worker, or moves the chain to the table.
func (s *scheduler) enqueue(c *chain) {
	e, now := c.entries[0], s.clock.now()
	line := &s.board.Lane(e.lane()).Lines[e.line()]
	c.since = time.Now()
	if e.delay(now) > 0 || s.mustLeave(e, line, now) {
		s.evict(c)
		return
	}
	c.line = line
	s.board.Add(line, c)
}

// mustLeave reports whether a command cannot start soon from a line. New commands do not overtake those in the table.
func (s *scheduler) mustLeave(e *entry, line *fair.Line[*chain], now time.Time) bool {
	return s.board.Delay(line, now) > linger || !e.claimed() && line.HasDue(now)
}

func (s *scheduler) unlist(c *chain) {
	if c.line != nil {
		s.board.Remove(c.line, c)
		c.line = nil
	}
}

// advance removes the first command of a chain, which has finished, and enqueues the next.
func (s *scheduler) advance(e *entry) {
	c := e.chain
	e.chain = nil
	c.entries[0] = nil
	if c.entries = c.entries[1:]; len(c.entries) == 0 {
		s.dropChain(c, e)
		return
	}
	if next := c.entries[0]; e.budget.hung && next.position() <= e.budget.through {
		next.budget = e.budget
	}
	if e.fromSaga && e.result.stored && e.result.state == bus.OperationDone {
		if i := slices.IndexFunc(c.entries, func(later *entry) bool { return later.command.ID == e.command.ID }); i >= 0 {
			c.entries[i].copyResult = e.result
		}
	}
	s.enqueue(c)
}

// dropChain forgets an empty chain, of which e was a part.
func (s *scheduler) dropChain(c *chain, e *entry) {
	delete(s.chains, c)
	if l := s.leading; l != nil && l.keys[e.event.PartitionKey] == c {
		delete(l.keys, e.event.PartitionKey)
	}
}

// evict moves the commands of a chain to the table. If the first has started, it stays in memory. It then needs a claimed
// row, behind which the others wait.
func (s *scheduler) evict(c *chain) {
	s.unlist(c)
	first, stay := c.entries[0], 0
	if first.stop != nil || first.result != nil {
		stay = 1
	}
	if !first.claimed() {
		first.toClaim = first.stop != nil
		s.leading.divert(c)
	}
	for _, e := range c.entries[stay:] {
		s.leave(e)
	}
	clear(c.entries[stay:])
	if c.entries = c.entries[:stay]; stay == 0 {
		s.dropChain(c, first)
	}
}

// leave passes a command to the next commit, which stores or releases it.
func (s *scheduler) leave(e *entry) {
	e.chain = nil
	s.leaving = append(s.leaving, e)
	s.wakeOwner(e)
}

// wakeOwner wakes the goroutine that commits e.
func (s *scheduler) wakeOwner(e *entry) {
	if e.claimed() {
		backoff.Wake(s.claims.wake)
	} else {
		backoff.Wake(s.leading.wake)
	}
}

// uncommitted counts the results that have no worker and are not committed yet.
func (s *scheduler) uncommitted() int { return len(s.finished) + s.lent }

// resultRoom is the number of uncommitted results from which only spare workers start. Calls on places end in waves.
func (s *scheduler) resultRoom() int { return s.cfg.BatchSize + s.board.Places() }

// schedule starts commands on the free workers and places.
func (s *scheduler) schedule() {
	wait, room := fair.Never, s.resultRoom()
	// Each call that runs beside a deadly command becomes a suspect, and suspects end up running one at a time.
	s.board.WorkersOnly = crash.Watched(s.conns)
	for s.uncommitted() < 2*room && s.resultBytes < pagesize.BufferBytes {
		var c *chain
		var ticket fair.Ticket[*chain]
		if c, ticket, wait = s.board.Next(s.uncommitted() >= room || s.resultBytes >= pagesize.Bytes); c == nil {
			break
		}
		c.line = nil
		e := c.entries[0]
		e.receiver = ticket.Receiver
		if ticket.Aside > 0 {
			s.setAside(c, ticket)
		} else if s.mayStart(e) {
			s.start(e, ticket)
		} else if s.board.Finish(ticket); e.claimed() { // otherwise the next leader reads it again
			s.evict(c)
		}
	}
	if s.board.OwesRecalls() {
		backoff.Wake(s.claims.wake)
	}
	if len(s.chains) == 0 {
		return
	}
	if at := time.Now().Add(min(max(wait, 0), s.reviewInterval())); s.timerAt.IsZero() || at.Before(s.timerAt) {
		s.timerAt = at
		s.timer.Reset(time.Until(at))
	}
}

// reviewInterval grows with the commands in memory, because a review visits them all.
func (s *scheduler) reviewInterval() time.Duration {
	return min(reviewEvery*time.Duration(1+len(s.chains)/1000), max(s.cfg.Lease/20, reviewEvery))
}

// review moves the commands that make no progress to the table, and stops those whose claims or limits expire.
func (s *scheduler) review() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timerAt = time.Time{}
	now := s.clock.now()
	for c := range s.chains {
		e, age := c.entries[0], time.Since(c.since)
		if e.claimed() && e.stop != nil && time.Until(e.claimedUntil) < s.reviewInterval() || s.hasLostPlace(e) {
			e.stop()
		}
		if age < patience && !e.claimed() && s.board.HasPlaces(e.command.Type) {
			age = 0
		}
		stuck := age > linger
		if !e.claimed() {
			// A process that stops takes no new claim. It might fail to release it, and the next leader would wait for it.
			if s.held.Err() != nil || s.leading.held.Err() != nil && e.stop == nil {
				continue
			}
			stuck = stuck || s.leading.crowded()
		}
		switch {
		case c.line != nil && (stuck || !s.mayStart(e) || s.mustLeave(e, c.line, now)),
			len(c.entries) > 1 && stuck,
			e.stop != nil && !e.claimed() && !e.toClaim && age > claimAfter:
			s.evict(c)
		}
	}
	s.schedule()
}

// take returns the finished and the leaving commands that are claimed, or the others.
func (s *scheduler) take(claimed bool) (finished, leaving []*entry) {
	others := func(e *entry) bool { return e.claimed() != claimed }
	return slices.DeleteFunc(slices.Clone(s.finished), others), slices.DeleteFunc(slices.Clone(s.leaving), others)
}

// drop forgets commands that [scheduler.take] has returned.
func (s *scheduler) drop(finished, leaving []*entry) {
	for _, e := range slices.Concat(finished, leaving) {
		s.forget(e)
	}
	forgotten := func(e *entry) bool {
		_, held := s.entries[e]
		return !held
	}
	s.finished = slices.DeleteFunc(s.finished, forgotten)
	s.leaving = slices.DeleteFunc(s.leaving, forgotten)
	for _, e := range finished {
		s.resultBytes -= len(e.result.value)
		if e.chain != nil {
			s.advance(e)
		}
	}
}

// arrive notes that lines have got commands, in a transaction that began at a time of the retry clock.
func (s *scheduler) arrive(arrivals queue.Arrivals, began time.Time) {
	for id, delay := range arrivals {
		lane := s.board.Lane(id.Lane)
		lane.Stored = true
		lane.UsedAt = time.Now()
		line := &lane.Lines[id.Line]
		line.DueAt = backoff.Earliest(line.DueAt, began.Add(delay))
	}
	if len(arrivals) > 0 {
		s.surveySoon()
	}
}

// setSwitches applies what operators have paused.
func (s *scheduler) setSwitches(switches queue.Switches) {
	s.switchesAt = time.Now()
	s.board.Halted = !switches.Running
	s.board.Paused = map[string]bool{}
	for _, commandType := range switches.Paused {
		s.board.Paused[commandType] = true
	}
}
