package timers

import (
	"context"

	"github.com/jackc/pgx/v5"
)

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
		return db.SendBatch(ctx, b).Close()
	case <-ctx.Done():
		return ctx.Err()
	}
}
