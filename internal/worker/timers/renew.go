package timers

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

func (r *Runner) renewLoop(ctx context.Context, s *session) {
	wait := r.cfg.Lease / 6
	if r.cfg.Clock != nil {
		wait = min(wait, r.cfg.Poll)
	}
	for backoff.Sleep(ctx, wait) {
		r.renew(s)
	}
}

// renew extends every lease of which at least a third has elapsed.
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
		} else if inHeap[e] && !e.lost { // a timer in a call may just have been finished; its handler detects a loss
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

// Release returns timers that a handler has not processed to the queue, without counting an attempt.
func (r *Runner) Release(ctx context.Context, db DB, list []Timer) error {
	b := &pgx.Batch{}
	b.Queue(forceIndexSQL)
	Release(b, r.cfg.Schema, list)
	return r.sendBetweenRenewals(ctx, db, b)
}

// sendBetweenRenewals sends a batch with [Release] or [Retry]. Both skip locked rows, so during the runner's own lease
// renewal they would do nothing, and the timers would stay leased with no handler until the lease expires.
func (r *Runner) sendBetweenRenewals(ctx context.Context, db DB, b *pgx.Batch) error {
	select {
	case r.leaseLock <- struct{}{}:
		defer func() { <-r.leaseLock }()
		return pgsql.ReadCommitted(db).SendBatch(ctx, b).Close()
	case <-ctx.Done():
		return ctx.Err()
	}
}
