package lease

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// LockKey returns the key of the shared advisory lock that marks the transactions of a segment's owner for
// [Term.Evict]. The lock blocks no other transaction.
func LockKey(ref registry.Ref, segment int) int64 {
	return int64(uint64(pgsql.LockKey(fmt.Sprintf("daybook consumer %q %q %d %d", ref.Store, ref.Name, ref.Version, segment))) >> 1)
}

// Evict terminates transactions that earlier owners of the segment left open. They cannot commit, but they hold locks.
//
// The server cannot tell a frozen process from a slow handler, so its timeouts must allow for the slowest handler. The
// lease can, because only a frozen process stops renewing it. A transaction that Evict misses causes a lock timeout,
// which starts a new term and another Evict. If the role may not see and signal the session, the server's timeouts apply.
func (t *Term) Evict() {
	l := t.lease
	ctx, cancel := t.Pool.Latency.WithTimeout(t.Held, l.Duration)
	defer cancel()
	sources := Shared[diagnostic.Sources](t.Pool, sourcesKey{})
	var evicted int64
	err := sources.Try(ctx, t.Pool.Work, func() error {
		sql := pgsql.Expand(sources.Adapt(evictSQL), l.Store)
		tag, err := t.Pool.Work.Exec(ctx, sql, l.Name, l.Version, l.Segment, l.Epoch, LockKey(l.Ref, l.Segment), l.Duration.Seconds()/2)
		evicted = tag.RowsAffected()
		return err
	})
	switch {
	case err != nil && t.Held.Err() == nil:
		t.w.log.Warn("consumer could not terminate the previous owner's transactions", "error", err.Error(),
			"remedy", "if permission was denied, run all workers under one role or grant pg_signal_backend")
	case evicted > 0:
		t.w.log.Warn("consumer terminated the previous owner's transactions", "count", evicted)
	}
}

// sourcesKey is the key of what the server refuses, in the shared state of a pool.
type sourcesKey struct{}

// evictSQL checks the epoch, so that a worker that has itself been replaced cannot terminate the new owner.
const evictSQL = `
SELECT pg_terminate_backend(l.pid)
  FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
 WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND (l.classid::bigint << 32 | l.objid::bigint) = $5::bigint
   AND a.datname = current_database() AND a.state_change < clock_timestamp() - make_interval(secs => $6)
   AND ` + registry.HoldsSQL
