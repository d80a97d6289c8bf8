package consumer

import "context"

// Poll scans the row of a short periodic query that takes no row locks. It uses the lease connection, so that an idle
// owner needs no more connections than a standby.
func (t *Tenure) Poll(ctx context.Context, sql string, dest ...any) error {
	ctx, cancel := context.WithTimeout(ctx, t.w.cfg.Lease)
	defer cancel()
	return t.pool.Leases.QueryRow(ctx, sql).Scan(dest...)
}
