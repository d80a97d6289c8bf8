package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	gatherDelay    = time.Millisecond // lets commands that finish together share a claim and a commit
	releaseTimeout = 300 * time.Millisecond
	// clockPoll is how often a simulated clock is read while commands wait. That makes no query.
	clockPoll = 10 * time.Millisecond
	// maxClaimed limits the claimed commands in memory, in addition to the running ones.
	maxClaimed = 2000
)

// claimant runs the commands that wait in the table. Every dispatcher has one, and its claims outlast any lease term.
type claimant struct {
	*scheduler
	surveyor
	described  described
	nextReport time.Time
}

// claimsState is the part of a claimant that scheduler.mu guards.
type claimsState struct {
	wake        chan struct{}
	count       int       // claimed commands in memory
	changedAt   time.Time // when this process last changed the table, or learned of a change
	unprotected bool      // the row of a lane lacks a change of its breaker or budget
	rebase      bool      // due times may be those of a clock that was set back since
	runErr      error
}

// surveySoon makes the claimant look at the table more often for a while. The caller holds mu.
func (s *scheduler) surveySoon() {
	s.claims.changedAt = time.Now()
	backoff.Wake(s.claims.wake)
}

// claimWaiting runs waiting commands until the scheduler stops, and then waits for all workers.
func (s *scheduler) claimWaiting() {
	c := &claimant{scheduler: s}
	s.group.Go(func() {
		<-s.held.Done()
		backoff.Wake(s.claims.wake)
		backoff.Sleep(s.work, s.latency.Extend(shutdownGrace))
		s.abandon()
	})
	s.group.Go(func() {
		for backoff.Sleep(s.work, s.cfg.Lease/4) {
			c.renew()
		}
	})
	c.loop()
	for c.hasLeader() { // it may still pass commands on
		backoff.SleepOrWake(context.Background(), time.Hour, s.claims.wake)
	}
	s.abandon()
	s.group.Wait()
	c.releaseAll()
	s.leaveLimits()
	s.timer.Stop()
}

func (c *claimant) hasLeader() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leading != nil
}

func (c *claimant) loop() {
	var delay backoff.Exponential
	for c.work.Err() == nil {
		pause, err := c.step()
		c.mu.Lock()
		err = cmp.Or(err, c.claims.runErr)
		c.claims.runErr = nil
		claimed, leading, busy := c.claims.count, c.leading != nil, len(c.running) > 0
		c.mu.Unlock()
		switch {
		case c.held.Err() != nil && claimed == 0 && !leading:
			return
		case err != nil:
			c.sleepAfter(err, &delay, claimed > 0 || leading)
			continue
		case claimed > 0:
			pause = min(pause, reportEvery)
		}
		delay.Reset()
		backoff.SleepOrWake(c.work, max(pause, time.Microsecond), c.claims.wake)
		if busy && claimed > 0 {
			backoff.Sleep(c.work, gatherDelay)
		}
	}
}

// sleepAfter reports an error and waits. The lease reports the outages of a dispatcher without work.
func (c *claimant) sleepAfter(err error, delay *backoff.Exponential, hasWork bool) {
	if !delay.Active() && c.held.Err() == nil && !service.Unavailable(err) {
		c.log.Warn("dispatcher: running the waiting commands failed; will retry", "error", err.Error())
	}
	if hasWork && delay.Active() && c.held.Err() == nil {
		c.trackOutage(err)
		defer c.trackOutage(nil)
	}
	if c.held.Err() == nil {
		delay.Sleep(c.held)
	} else {
		backoff.Sleep(c.work, backoff.DefaultMin)
	}
}

// step does the claimant's work, and returns how long the loop may sleep unless it is woken.
func (c *claimant) step() (pause time.Duration, err error) {
	if err := c.commit(c.work); err != nil {
		return 0, err
	}
	c.reportProgress(c.work, true, &c.nextReport)
	if c.held.Err() != nil {
		return time.Hour, nil
	}
	if err := c.survey(); err != nil {
		return 0, err
	}
	pause, err = c.claim()
	return min(pause, c.untilSurvey()), cmp.Or(err, c.describeLimits())
}

// reader returns the connections for looking at the table. A standby keeps none of the pool Work open.
func (c *claimant) reader() *pgxpool.Pool {
	if c.hasLeader() {
		return c.db
	}
	return c.conns.Background
}

// plan returns what to claim, the positions that are claimed already, and when to plan again.
func (c *claimant) plan() (wants []queue.Want, held []int64, wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limits.SetLeading(c.leading != nil)
	if c.claims.count >= c.cfg.Workers+c.board.Placed()+maxClaimed || len(c.slots) == cap(c.slots) { // hung handlers hold slots
		return nil, nil, reportEvery
	}
	wants, wait = c.board.Plan(func(l *fair.Line[*chain]) bool {
		return c.handles(l.Lane.Type) || l.Kind == queue.Check && c.leading != nil
	})
	if c.clock.simulated && wait < fair.Never {
		wait = min(wait, clockPoll)
	}
	if len(wants) == 0 {
		return nil, nil, wait
	}
	return wants, c.claimedPositions(), wait
}

// claimedPositions returns the positions of the claimed commands in memory. The caller holds mu.
func (s *scheduler) claimedPositions() (positions []int64) {
	for e := range s.entries {
		if e.claimed() {
			positions = append(positions, e.position())
		}
	}
	return positions
}

// claim takes commands for the free workers and starts them. It returns when it may want more.
func (c *claimant) claim() (wait time.Duration, err error) {
	wants, held, wait := c.plan()
	if len(wants) == 0 {
		return wait, nil
	}
	var rows []queue.Claimed
	sentAt := time.Now()
	expires := sentAt.Add(c.cfg.Lease)
	if err := c.transact(c.work, c.reader(), func(b *pgx.Batch) {
		c.table.Lock(b, c.clock.inTable())
		c.table.Claim(b, c.identity, wants, held, &rows)
	}); err != nil {
		return 0, fmt.Errorf("commands: claim waiting commands: %w", err)
	}
	entries, now := make([]*entry, len(rows)), c.clock.now()
	takenOver := false
	for i, row := range rows {
		entries[i] = c.newEntry(row.Event)
		entries[i].restore(row, now)
		entries[i].timeline = row.Timeline
		entries[i].claimedUntil = expires
		if row.Expired { // another process did not release its claim
			crash.Watch(c.conns, c.cfg.Lease)
			takenOver = true
		}
	}
	c.findReceivers(c.work, entries, takenOver)
	err = c.loadSagaRows(c.work, entries) // after an error, each worker tries again
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(rows) > 0 {
		c.noteTimeline(rows[0].Timeline, sentAt)
	}
	c.noteClaim(wants, rows, now)
	c.placeClaimed(entries, rows)
	c.schedule()
	return 0, err
}

// noteClaim updates the lines after a claim. The caller holds mu.
func (c *claimant) noteClaim(wants []queue.Want, rows []queue.Claimed, now time.Time) {
	got := make([]int, len(wants))
	for _, row := range rows {
		if !row.Follows {
			got[row.Want]++
		}
	}
	for i, w := range wants {
		lane := c.board.Lane(w.Lane)
		if got[i] < w.Keys && w.Unlike == nil {
			lane.Lines[w.Line].DueAt = time.Time{}
			c.incomplete = true
		}
		if w.Probe > 0 && lane.Open() {
			lane.NoteProbe(w, got[i] > 0, wants, now)
		}
	}
	if len(rows) > 0 {
		c.claims.changedAt = time.Now()
	}
}

// placeClaimed passes claimed commands to the scheduler. The caller holds mu.
func (c *claimant) placeClaimed(entries []*entry, rows []queue.Claimed) {
	var chains []*chain
	var current *chain
	foreign := false // the key has reached a command that is left to the processes with its handler
	for i, e := range entries {
		c.remember(e)
		c.lastPosition = max(c.lastPosition, rows[i].LastPosition)
		if !rows[i].Follows {
			current = nil
		}
		if foreign = rows[i].Follows && (foreign || c.lacks(e.event.Type)); foreign {
			c.leave(e)
			continue
		}
		if rows[i].Finished { // it is a copy, or an earlier leader has finished it
			e.result = &result{state: bus.OperationRefused, stored: true}
			e.recorded = true
			c.finished = append(c.finished, e)
			continue
		}
		if _, final := e.sagaRow.finalResult(); final && !e.sagaReadAt.IsZero() {
			e.recheck = true
		}
		if current = c.extend(current, e); len(current.entries) == 1 {
			chains = append(chains, current)
		}
	}
	for _, chain := range chains {
		c.enqueue(chain)
	}
}

// renew extends the claims. If a claim cannot be extended, its handler is cancelled when it expires.
func (c *claimant) renew() {
	c.mu.Lock()
	positions := c.claimedPositions()
	c.mu.Unlock()
	if len(positions) == 0 {
		return
	}
	var renewed []queue.Renewed
	expires := time.Now().Add(c.cfg.Lease)
	if err := c.transact(c.work, c.conns.Leases, func(b *pgx.Batch) {
		c.table.SetClock(b, c.clock.inTable())
		c.table.Renew(b, c.identity, positions, &renewed)
	}); err != nil {
		c.log.Debug("dispatcher: renewing claims failed", "error", err.Error())
		return
	}
	cancelled := map[int64]bool{}
	for _, r := range renewed {
		cancelled[r.Position] = r.Cancelled
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for e := range c.entries {
		if isCancelled, ok := cancelled[e.position()]; ok && e.claimed() {
			if e.claimedUntil = expires; isCancelled {
				c.markCancelled(e)
			}
		}
	}
}

// releaseAll makes one attempt to store what the workers have left at shutdown. Otherwise the claims expire.
func (c *claimant) releaseAll() {
	c.mu.Lock()
	for chain := range c.chains {
		c.evict(chain)
	}
	c.mu.Unlock()
	ctx, cancel := c.latency.WithTimeout(context.WithoutCancel(c.work), releaseTimeout)
	defer cancel()
	if err := c.commit(ctx); err != nil && !errors.Is(err, context.Canceled) {
		c.log.Debug("dispatcher: releasing claims failed", "error", err.Error())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reportUncommitted(c.finished)
}
