package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

var errClaimLost = errors.New("commands: another process has taken over a claim")

// claimantCommit is what one commit of the claimant stores.
type claimantCommit struct {
	finished, leaving []*entry
	removals          []queue.Removal
	releases          []queue.Release
	recalls, probes   []queue.Recall
	lanes             []*fair.Lane[*chain]
	breakers          []fair.Breaker // of lanes, as they were
	now               time.Time
	timeline          int64 // of the commands
	partial           bool  // it has results, and other claimed commands are unfinished
}

func (c *claimant) prepareCommit() (next claimantCommit) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next.now = c.clock.now()
	next.timeline = c.timeline.current.Load()
	if c.claims.count > 0 {
		c.dropOutdated()
		next.finished, next.leaving = c.take(true)
		next.partial = len(next.finished) > 0 && c.claims.count > len(next.finished)
	}
	for _, e := range next.finished {
		next.removals = append(next.removals, queue.Removal{Position: e.position(), Hung: e.budget.stored()})
		c.trouble.noteResult(e) // no survey comes between this and the commit
	}
	for _, e := range next.leaving {
		next.releases = append(next.releases, queue.Release{State: e.state(next.now), Tried: e.tried})
	}
	next.recalls = c.takeRecalls()
	c.recalling = len(next.recalls) > 0
	next.probes = c.nextProbes(next.finished, next.leaving)
	if !c.claims.unprotected {
		return next
	}
	c.claims.unprotected = false
	for _, lane := range c.board.Lanes {
		if lane.Changed {
			next.lanes = append(next.lanes, lane)
			next.breakers = append(next.breakers, lane.Breaker)
			lane.Changed = false
			lane.Closed = false
			lane.Stored = true
		}
	}
	return next
}

// commit removes the finished commands from the table, stores their results, and releases those that wait again, in one
// transaction. The results of claims that were lost count as late returns.
func (c *claimant) commit(ctx context.Context) error {
	began, next := time.Now(), c.prepareCommit()
	if len(next.finished)+len(next.leaving)+len(next.lanes)+len(next.recalls) == 0 {
		return nil
	}
	plan, arrivals := newCommitPlan(c.Dispatcher, next.finished), queue.Arrivals{}
	plan.addWaiting(next.leaving)
	plan.changeTable = func(b *pgx.Batch) {
		if len(next.removals) > 0 {
			c.table.Remove(b, c.identity, next.removals, arrivals)
		}
		if len(next.releases) > 0 {
			c.table.Release(b, c.identity, next.releases, arrivals)
		}
		c.table.Recall(b, next.recalls, arrivals)
		c.table.Recall(b, next.probes, arrivals)
		for i, lane := range next.lanes {
			c.table.Protect(b, lane.Lane, next.breakers[i].Protection, next.breakers[i].Closed, next.now)
		}
	}
	var positions []int64
	for _, e := range slices.Concat(plan.finished, plan.retrying) {
		positions = append(positions, e.position())
	}
	held, err := c.store(ctx, plan, positions, next.timeline)
	if err == nil {
		c.cfg.probe(consumer.ProbeCommitted)
		if next.partial {
			c.cfg.probe(probePartial)
		}
		plan.Committed()
	}
	if !errors.Is(err, errClaimLost) {
		c.observe(len(next.finished), eventstore.Position{}, plan.earliestStart(began), err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.schedule()
	c.recalling = false
	if err == nil {
		c.drop(next.finished, next.leaving)
		c.arrive(arrivals, next.now)
		c.claims.changedAt = time.Now()
		return nil
	}
	for i, lane := range next.lanes {
		lane.Changed = true
		lane.Closed = lane.Closed || next.breakers[i].Closed
		c.claims.unprotected = true
	}
	if !errors.Is(err, errClaimLost) {
		return fmt.Errorf("commands: store the results of claimed commands: %w", err)
	}
	c.dropLost(plan, held)
	return nil
}

// dropLost forgets the commands of a plan whose positions are not among held. The caller holds mu.
func (c *claimant) dropLost(plan *commitPlan, held []int64) {
	isHeld := func(e *entry) bool { return slices.Contains(held, e.position()) }
	finished := slices.DeleteFunc(plan.finished, isHeld)
	for _, e := range finished {
		if e.chain != nil {
			c.evict(e.chain)
		}
	}
	c.drop(finished, slices.DeleteFunc(plan.retrying, isHeld))
	c.reportUncommitted(finished)
	c.surveySoon()
}

// store commits a plan in two round trips. It returns errClaimLost, and the positions that this process still holds,
// unless it holds all. It returns errFailover if the server has left the timeline.
func (c *claimant) store(ctx context.Context, plan *commitPlan, positions []int64, timeline int64) (held []int64, err error) {
	ctx, cancel := c.latency.WithTimeout(ctx, max(c.cfg.Lease, maxIdleInTx))
	defer cancel()
	err = c.db.AcquireFunc(ctx, func(conn *pgxpool.Conn) (err error) {
		defer func() {
			if err != nil && conn.Conn().PgConn().TxStatus() != 'I' {
				_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
			}
		}()
		first, last := &pgx.Batch{}, &pgx.Batch{}
		first.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
		var found int64
		settings := fmt.Sprintf("SELECT set_config('idle_in_transaction_session_timeout', '%d', true), %s",
			min(c.cfg.Lease, maxIdleInTx).Milliseconds(), c.expand(eventlog.TimelineSQL))
		first.Queue(settings).QueryRow(func(row pgx.Row) error { return row.Scan(nil, &found) })
		plan.Load(first)
		c.table.Held(first, c.identity, positions, &held)
		sentAt := time.Now()
		begun := conn.SendBatch(ctx, first)
		tx := begun.Tx()
		if err := begun.Close(); err != nil {
			return err
		}
		c.mu.Lock()
		c.noteTimeline(found, sentAt)
		c.mu.Unlock()
		if c.timeline.hasLeft(timeline) {
			return errFailover
		}
		if len(held) < len(positions) {
			return errClaimLost
		}
		if err := plan.Apply(ctx, tx, last); err != nil {
			return err
		}
		last.Queue("COMMIT")
		c.cfg.probe(consumer.ProbeApplied)
		return conn.SendBatch(ctx, last).Close()
	})
	return held, err
}
