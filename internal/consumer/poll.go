package consumer

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Poll scans the row of a short periodic query that takes no row locks. It uses the lease connection, so that an idle
// owner needs no more connections than a standby.
func (t *Tenure) Poll(ctx context.Context, sql string, dest ...any) error {
	return t.pool.Latency.WithConn(ctx, t.pool.Leases, t.w.cfg.Lease, func(ctx context.Context, db pgsql.Conn) error {
		return db.QueryRow(ctx, sql).Scan(dest...)
	})
}
