package dispatch

import (
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

const (
	// commitEvery spaces the commits during a backlog, so that each stores more results.
	commitEvery = 4 * time.Millisecond
	// A commit without results waits for visitPause per running command, because preparing it visits them all.
	visitPause = 20 * time.Microsecond
)

// leaderCommit is what one commit of the leader stores.
type leaderCommit struct {
	finished, leaving []*entry
	toClaim           []*entry // they run, and get claimed rows
	additions         []queue.Addition
	interrupts        []queue.Interruption
	probes            []queue.Recall
	handedOver        int
	number, floor     int64
	to, read          lease.Progress
}

// prepareCommit collects the next commit. If that should wait for more results, it returns for how long.
func (l *leader) prepareCommit() (c leaderCommit, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.finished, c.leaving = l.take(false)
	stopping, running := l.held.Err() != nil, l.started
	backlog := running > 0 && l.buffered > running+len(c.finished)+len(c.leaving)
	switch n := len(c.finished); {
	case stopping:
	case n+len(c.leaving) == 0:
		wait = time.Until(l.preparedAt.Add(time.Duration(running) * visitPause))
	case backlog && n > 0 && n < l.cfg.BatchSize/2:
		wait = time.Until(l.lastCommit.Add(commitEvery))
	}
	if wait > 0 {
		return c, wait
	}
	l.preparedAt = time.Now()
	now := l.clock.now()
	var unfinished []eventstore.Mark
	for e := range l.entries {
		switch {
		case e.claimed() || e.result != nil:
		case e.chain == nil || e.toClaim:
			running := e.chain != nil
			addition := queue.Addition{Key: e.event.PartitionKey, Tenant: e.tenant, Deadline: e.command.Deadline, Running: running}
			if running { // its worker owns the rest of its state
				addition.State = queue.State{Position: e.position(), Line: queue.Normal, Cancelled: e.cancelled}
				c.toClaim = append(c.toClaim, e)
			} else {
				addition.State = e.state(now)
			}
			c.additions = append(c.additions, addition)
			l.floor = min(l.floor, e.position())
		default:
			unfinished = append(unfinished, eventstore.Mark{Partition: e.event.Partition, Position: e.event.Position})
		}
	}
	c.probes = l.nextProbes(nil, c.leaving)
	l.commits++
	c.number = l.commits
	c.floor = l.floor
	c.interrupts = slices.Clone(l.interrupts)
	c.handedOver = l.handedOver
	c.read = l.read
	// The last commits of a lease term advance each partition separately, so that the next leader reads less again.
	c.to = l.term.Before(l.read, unfinished, stopping)
	return c, 0
}

// commit stores the results, their replies, the commands that have to wait and the checkpoint in one transaction. It
// returns how long it will have nothing to do, unless something happens.
func (l *leader) commit() (pause time.Duration, err error) {
	began, beganAt := time.Now(), l.clock.now()
	c, wait := l.prepareCommit()
	if wait > 0 {
		return wait, nil
	}
	plan, arrivals := newCommitPlan(l.Dispatcher, c.finished), queue.Arrivals{}
	plan.addWaiting(c.leaving)
	if len(c.additions)+len(c.interrupts) > 0 {
		plan.changeTable = func(b *pgx.Batch) {
			if len(c.additions) > 0 {
				l.table.Add(b, l.identity, c.floor, c.additions, arrivals)
			}
			if len(c.interrupts) > 0 {
				l.table.Interrupt(b, c.interrupts, arrivals)
			}
			l.table.Recall(b, c.probes, arrivals)
		}
	}
	switch rest := time.Until(l.term.Pace.CheckpointDue(l.storedAt)); {
	case len(c.finished) > 0 || plan.changeTable != nil:
		err = l.reader.Commit(plan, c.to)
		l.lastCommit = time.Now()
	case l.term.Applied().Covers(c.to):
		return time.Hour, nil
	case rest > 0 && l.held.Err() == nil:
		return rest, nil
	default:
		err = l.reader.Skip(c.to)
	}
	l.storedAt = began
	l.observe(len(c.finished)+c.handedOver, c.to.Floor(), plan.earliestStart(began), err)
	if err != nil {
		return 0, err
	}
	if len(c.finished) > 0 && !c.to.Covers(c.read) {
		l.cfg.probe(probePartial)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteTimeline(l.term.Timeline, began) // a commit fails on any other
	l.committed = c.number
	l.handedOver -= c.handedOver
	l.interrupts = slices.Delete(l.interrupts, 0, len(c.interrupts))
	for _, e := range c.toClaim {
		l.adopt(e, began)
	}
	l.drop(c.finished, c.leaving)
	l.arrive(arrivals, beganAt)
	l.schedule()
	backoff.Wake(l.room)
	backoff.Wake(l.wake) // the next commit may be due
	return time.Hour, nil
}

// adopt passes a command to the claimant, because it has got a claimed row. It may have stopped meanwhile. The caller
// holds mu.
func (l *leader) adopt(e *entry, claimedAt time.Time) {
	l.forget(e)
	e.toClaim = false
	e.claimedUntil = claimedAt.Add(l.cfg.Lease)
	l.remember(e)
	backoff.Wake(l.claims.wake)
}

// observe reports a commit of n results.
func (d *Dispatcher) observe(n int, through eventstore.Position, began time.Time, err error) {
	if n > 0 && d.cfg.Observer != nil {
		d.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
			Consumer: dispatcherName, Version: dispatcherVersion, Events: n, Through: through, Duration: time.Since(began), Err: err,
		})
	}
}
