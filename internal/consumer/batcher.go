package consumer

import (
	"context"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// gatherFor is how long a batch waits for the other workers that woke at the same [backoff.NextTick].
const gatherFor = 2 * time.Millisecond

// batcher joins concurrent lease requests of one kind into one statement. The first caller sends it, and later
// ones join until it has a connection.
type batcher struct {
	mu   sync.Mutex
	open *leaseBatch // still accepts requests
}

type batcherKey struct {
	op    registry.LeaseOp
	store string
	lease time.Duration // timeouts depend on it
}

type leaseBatch struct {
	requests []registry.LeaseRequest
	results  []registry.LeaseResult
	err      error
	done     chan struct{}
}

// shared returns the value that all workers of pool share under key.
func shared[T any](pool *service.Pool, key any) *T {
	v, _ := pool.Shared.LoadOrStore(key, new(T))
	return v.(*T)
}

// batched runs op on the lease reserve, together with the requests of other workers. It never waits for a row lock.
func batched(ctx context.Context, pool *service.Pool, op registry.LeaseOp, r registry.LeaseRequest) (registry.LeaseResult, error) {
	q := shared[batcher](pool, batcherKey{op, r.Store, r.Duration})
	q.mu.Lock()
	if q.open == nil {
		q.open = &leaseBatch{done: make(chan struct{})}
	}
	b, i := q.open, len(q.open.requests)
	b.requests = append(b.requests, r)
	q.mu.Unlock()
	if i == 0 {
		if op != registry.Advance { // a reader may be waiting for an advance
			backoff.Sleep(ctx, gatherFor)
		}
		seal := sync.OnceFunc(func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.open, b.results = nil, make([]registry.LeaseResult, len(b.requests))
		})
		b.err = pool.Latency.WithConn(ctx, pool.Leases, takePatience, func(ctx context.Context, db pgsql.Conn) (err error) {
			seal()
			b.results, err = op.Run(ctx, db, b.requests...)
			return err
		})
		seal()
		close(b.done)
		return b.results[0], b.err
	}
	select {
	case <-b.done:
		return b.results[i], b.err
	case <-ctx.Done():
		return registry.NoRow, ctx.Err()
	}
}

// update runs op in a batch. If that fails or skips the row, it runs op alone and outside the reserve, where waiting for
// a row lock delays no other lease. NoRow then means that the lease is lost.
func (l *lease) update(ctx context.Context, op registry.LeaseOp, timeout time.Duration) (registry.LeaseResult, error) {
	ctx, cancel := l.pool.Latency.WithTimeout(ctx, l.pool.Latency.Extend(timeout)) // once for each way
	defer cancel()
	r := registry.LeaseRequest{Lease: l.Lease}
	if result, err := batched(ctx, l.pool, op, r); err == nil && result != registry.NoRow {
		return result, nil
	}
	results, err := op.Waiting().Run(ctx, l.pool.Work, r)
	return results[0], err
}

// confirmed reports whether op succeeded in a batch. If not, the caller uses a statement of its own to find out why.
func (t *Tenure) confirmed(op registry.LeaseOp, to Progress) bool {
	result, err := batched(t.work, t.pool, op, registry.LeaseRequest{Lease: t.lease.current(), From: t.applied.floor, To: to.floor})
	return err == nil && result == registry.OK
}
