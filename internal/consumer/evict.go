package consumer

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// lockKey is the shared advisory lock that marks the transactions of a segment's owner. It excludes nobody.
func (s Spec) lockKey() int64 {
	return int64(uint64(pgsql.LockKey(fmt.Sprintf("daybook consumer %q %q %d %d", s.Store, s.Name, s.Version, s.Segment))) >> 1)
}

// evict terminates transactions that earlier owners of the segment left open. They cannot commit, but they hold locks.
//
// The server cannot tell a frozen process from a slow handler, so its timeouts allow for Config.Timeout. The lease can:
// only a frozen process stops renewing it. A transaction that evict misses causes a lock timeout, after which the worker
// takes the lease and calls evict again. Without the right to see and signal the session, the server's timeouts apply.
func (w *Worker) evict(ctx context.Context, db *pgxpool.Pool, l *lease) {
	bounded, cancel := l.pool.Latency.WithTimeout(ctx, w.cfg.Lease)
	defer cancel()
	tag, err := db.Exec(bounded, pgsql.Expand(evictSQL, l.Store), w.spec.Name, w.spec.Version, w.spec.Segment, l.Epoch, w.spec.lockKey(), w.cfg.Lease.Seconds()/2)
	switch {
	case err != nil && ctx.Err() == nil:
		w.log.Warn("consumer could not terminate the previous owner's transactions", "error", err.Error(),
			"remedy", "if permission was denied, run all workers under one role or grant pg_signal_backend")
	case tag.RowsAffected() > 0:
		w.log.Warn("consumer terminated the previous owner's transactions", "count", tag.RowsAffected())
	}
}

// evictSQL checks the epoch, so that a worker that has been replaced itself leaves the new owner alone.
const evictSQL = `
SELECT pg_terminate_backend(l.pid)
  FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
 WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = $5::bigint
   AND a.datname = current_database() AND a.state_change < clock_timestamp() - make_interval(secs => $6)
   AND EXISTS (SELECT FROM {schema}.segments s WHERE s.consumer = $1 AND s.version = $2 AND s.segment = $3 AND s.epoch = $4)`
