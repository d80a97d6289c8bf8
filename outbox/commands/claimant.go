package commands

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
	inventory "github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	gatherDelay    = time.Millisecond // lets commands that finish together share a claim and a commit
	maxClaimPoll   = time.Second
	shutdownGrace  = time.Second
	releaseTimeout = 300 * time.Millisecond
)

// claimant runs commands that the [leader] offers. Its claims survive a change of leader.
type claimant struct {
	*workers
	name string          // identifies this process in the offers that it declines
	work context.Context // ends shutdownGrace after the shutdown begins

	claims   map[int64]*claim // by position; only the loop changes it, with mu held
	limiters limiters         // guarded by mu

	// Used by the loop only.
	canClaim bool
	lastBusy time.Time
}

// claim is the right to run an offered command for Config.Lease.
type claim struct {
	token  string
	cancel context.CancelFunc
	expiry *time.Timer // cancels the handler
	err    error       // why the command stopped without a result; guarded by mu
	entry  *entry      // nil unless the command was started
}

// claimOffers runs offered commands until ctx ends.
func (d *Dispatcher) claimOffers(ctx context.Context) {
	work, abandon := context.WithCancel(context.WithoutCancel(ctx))
	c := &claimant{workers: newWorkers(d, false), name: service.OwnerName(), work: work, claims: map[int64]*claim{}}
	c.group.Go(func() {
		<-ctx.Done()
		backoff.Wake(c.wake)
		backoff.Sleep(work, d.latency.Extend(shutdownGrace))
		abandon()
	})
	c.group.Go(func() {
		for backoff.Sleep(work, d.cfg.Lease/4) {
			c.renew()
		}
	})
	var delay backoff.Exponential
	for work.Err() == nil && (ctx.Err() == nil || len(c.claims) > 0) {
		err := errors.Join(c.claim(ctx), c.finish(), c.release(work))
		c.reportProgress(work)
		pause := min(max(time.Since(c.lastBusy)/2, minPoll), maxClaimPoll)
		if err == nil {
			delay.Reset()
		} else {
			if !delay.Active() && ctx.Err() == nil && !service.Unavailable(err) { // the lease reports outages
				d.log.Warn("dispatcher: running offered commands failed", "error", err.Error())
			}
			pause = delay.Next()
		}
		if len(c.claims) > 0 {
			backoff.SleepOrWake(work, min(pause, reportEvery), c.wake)
			if d.busy.Load() > 0 {
				backoff.Sleep(work, gatherDelay)
			}
		} else {
			backoff.Sleep(ctx, pause)
		}
	}
	abandon()
	c.group.Wait()
	d.reportUncommitted(c.finished)
	for _, held := range c.claims {
		held.err = cmp.Or(held.err, ctx.Err())
	}
	releaseCtx, cancel := d.latency.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_ = c.release(releaseCtx) // otherwise the claims expire
}

// claim takes offers for the free workers and starts them.
func (c *claimant) claim(ctx context.Context) (err error) {
	c.mu.Lock()
	free := min(c.freeWorkers(), cap(c.slots)-len(c.slots)) // hung handlers hold slots
	c.mu.Unlock()
	if free <= 0 || ctx.Err() != nil || c.leaseWorker.Status().State != lease.Standby {
		return nil
	}
	if !c.canClaim {
		if c.canClaim, err = inventory.OfferCommands.Held(ctx, c.conns.Background, c.schema); !c.canClaim {
			return err
		}
	}
	own, _ := c.selectClaims(func(*claim) bool { return true })
	c.mu.Lock()
	types := slices.DeleteFunc(c.bus.Types(), c.atLimit)
	c.mu.Unlock()
	var positions []int64
	tokens, expires := map[int64]string{}, time.Now().Add(c.cfg.Lease)
	read := func(rows pgx.Rows) error {
		var position int64
		var token string
		var expired bool // another process did not release its claim
		_, err := pgx.ForEachRow(rows, []any{&position, &token, &expired}, func() error {
			if expired {
				crash.Watch(c.conns, c.cfg.Lease)
			}
			positions, tokens[position] = append(positions, position), token
			return nil
		})
		return err
	}
	if err := c.query(c.work, c.conns.Background, read, claimSQL, types, c.name, own, free, c.cfg.Lease.Seconds()); err != nil || len(positions) == 0 {
		return err
	}
	c.lastBusy = time.Now()
	events, err := c.readCommands(c.work, byPositionSQL, positions)
	var entries []*entry
	if err == nil {
		entries, err = c.decodeEntries(c.work, events, math.MaxInt64)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, position := range positions {
		running, cancel := context.WithCancel(c.work)
		held := &claim{token: tokens[position], cancel: cancel, expiry: time.AfterFunc(time.Until(expires), cancel)}
		c.claims[position] = held
		switch i := slices.IndexFunc(entries, func(e *entry) bool { return e.position() == position }); {
		case err != nil || ctx.Err() != nil:
			held.err = errors.Join(err, ctx.Err())
		case i < 0 || entries[i].decodeErr != nil: // a duplicate, or unreadable here: the leader decides
			held.err = &handover{}
		case c.freeWorkers() <= 0 || time.Now().After(expires) || c.atLimit(entries[i].command.Type):
			held.err = context.Canceled
		default:
			held.entry = entries[i]
			if held.entry.limiter = c.limiterFor(&c.limiters, held.entry.command.Type); held.entry.limiter != nil {
				held.entry.admit()
			}
			c.start(running, entries[i], c.executeAndFinalize, func(_ *entry, err error) {
				held.entry.leaveLimit()
				held.err = err
			})
		}
	}
	return err
}

// atLimit reports whether the limit of a command type admits no attempt in this process now. The caller holds mu.
func (c *claimant) atLimit(commandType string) bool {
	m := c.limiterFor(&c.limiters, commandType)
	return m != nil && c.admitsIn(m) > 0
}

// executeAndFinalize runs a command and makes its result irrevocable, because the result is committed ahead of the
// checkpoint.
func (c *claimant) executeAndFinalize(ctx context.Context, e *entry) (result, error) {
	res, err := c.execute(ctx, e)
	if err != nil || res.irrevocable() {
		return res, err
	}
	return c.finalize(ctx, e.command, res)
}

// selectClaims returns the positions and tokens of the claims that match. positions is never nil, which would be NULL
// in SQL.
func (c *claimant) selectClaims(match func(*claim) bool) (positions []int64, tokens []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	positions = []int64{}
	for position, held := range c.claims {
		if match(held) {
			positions, tokens = append(positions, position), append(tokens, held.token)
		}
	}
	return positions, tokens
}

func (c *claimant) forget(positions []int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, position := range positions {
		c.claims[position].expiry.Stop()
		c.claims[position].cancel()
		delete(c.claims, position)
	}
}

// renew extends the claims. If a claim cannot be extended, its handler is cancelled when it expires.
func (c *claimant) renew() {
	positions, tokens := c.selectClaims(func(*claim) bool { return true })
	if len(positions) == 0 {
		return
	}
	var renewed []int64
	expires := time.Now().Add(c.cfg.Lease)
	if err := c.query(c.work, c.conns.Leases, collectInto(&renewed), renewClaimsSQL, positions, tokens, c.cfg.Lease.Seconds()); err != nil {
		c.log.Debug("dispatcher: renewing claims failed", "error", err.Error())
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, position := range renewed {
		if held := c.claims[position]; held != nil {
			held.expiry.Reset(time.Until(expires))
		}
	}
}

// finish deletes the offers of finished commands and stores their results in one transaction. The results of
// claims that were lost count as late returns.
func (c *claimant) finish() error {
	c.mu.Lock()
	finished := slices.Clone(c.finished)
	c.mu.Unlock()
	if len(finished) == 0 {
		return nil
	}
	var positions, deleted []int64
	var tokens []string
	for _, e := range finished {
		positions, tokens = append(positions, e.position()), append(tokens, c.claims[e.position()].token)
	}
	ctx, cancel := c.latency.WithTimeout(c.work, max(c.cfg.Lease, maxIdleInTx))
	defer cancel()
	var plan *commitPlan
	if err := pgx.BeginTxFunc(ctx, c.db, shortTxOptions(c.cfg.Lease), func(tx pgx.Tx) error {
		fence, store := &pgx.Batch{}, &pgx.Batch{}
		fence.Queue(indexPlansSQL)
		fence.Queue(c.expand(completeClaimsSQL), positions, tokens).Query(collectInto(&deleted))
		if err := tx.SendBatch(ctx, fence).Close(); err != nil {
			return err
		}
		plan = newCommitPlan(c.Dispatcher, slices.DeleteFunc(slices.Clone(finished), func(e *entry) bool { return !slices.Contains(deleted, e.position()) }))
		plan.Load(store)
		if err := tx.SendBatch(ctx, store).Close(); err != nil {
			return err
		}
		return plan.Apply(ctx, tx, nil)
	}); err != nil {
		return err
	}
	plan.Committed()
	c.reportUncommitted(slices.DeleteFunc(finished, func(e *entry) bool { return slices.Contains(deleted, e.position()) }))
	c.forget(positions)
	c.lastBusy = time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropFinished(len(positions))
	return nil
}

// release gives up the claims whose commands stopped without a result. If this process cannot read a command, it also
// declines the offer, so that it does not claim it again. If a command must wait for a retry, release stores its
// failures and deletes the offer, which returns the command to the leader.
func (c *claimant) release(ctx context.Context) error {
	positions, tokens := c.selectClaims(func(held *claim) bool { return held.err != nil })
	if len(positions) == 0 {
		return nil
	}
	declined, _ := c.selectClaims(func(held *claim) bool {
		return errors.As(held.err, new(*handover)) || errors.Is(held.err, errPaused) || errors.Is(held.err, errGone)
	})
	var returned []int64
	states := map[*entry]retryState{}
	for _, position := range positions {
		if held := c.claims[position]; errors.Is(held.err, errWaits) && held.entry.retry.failures > 0 {
			returned, states[held.entry] = append(returned, position), held.entry.retry
		}
	}
	c.forget(positions)
	return c.sendBatch(ctx, c.db, func(b *pgx.Batch) {
		if len(returned) > 0 {
			b.Queue(c.expand(completeClaimsSQL), returned, tokens)
		}
		b.Queue(c.expand(releaseClaimsSQL), positions, tokens, declined, c.name)
		if len(returned) > 0 {
			c.queueRetries(b, states)
		}
	})
}
