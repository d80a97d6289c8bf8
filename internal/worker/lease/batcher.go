package lease

import (
	"context"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// gatherFor is how long a batch waits for the other workers that woke at the same [backoff.NextTick].
const gatherFor = 2 * time.Millisecond

// batcher joins concurrent lease requests of one kind into one statement. The first caller sends the statement. Later
// callers can join until the first has acquired a connection.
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

// Shared returns the value that all workers of pool share under key.
func Shared[T any](pool *service.Pool, key any) *T {
	v, _ := pool.Shared.LoadOrStore(key, new(T))
	return v.(*T)
}

// runBatched runs op on the connections that are reserved for leases, together with the requests of other workers. It
// never waits for a row lock.
func runBatched(ctx context.Context, pool *service.Pool, op registry.LeaseOp, r registry.LeaseRequest) (registry.LeaseResult, error) {
	return runGathered(ctx, pool, op, r, gatherFor)
}

// runGathered is runBatched with a given wait for the other workers.
func runGathered(ctx context.Context, pool *service.Pool, op registry.LeaseOp, r registry.LeaseRequest, gather time.Duration) (registry.LeaseResult, error) {
	q := Shared[batcher](pool, batcherKey{op, r.Store, r.Duration})
	q.mu.Lock()
	if q.open == nil {
		q.open = &leaseBatch{done: make(chan struct{})}
	}
	b, i := q.open, len(q.open.requests)
	b.requests = append(b.requests, r)
	q.mu.Unlock()
	if i == 0 {
		if gather > 0 {
			backoff.Sleep(ctx, gather)
		}
		seal := sync.OnceFunc(func() {
			q.mu.Lock()
			defer q.mu.Unlock()
			q.open, b.results = nil, make([]registry.LeaseResult, len(b.requests))
		})
		b.err = pool.Latency.WithConn(ctx, pool.Leases, statementTimeout, func(ctx context.Context, db pgsql.Conn) (err error) {
			seal()
			var extra *registry.Extra
			if op == registry.Renew {
				if d := pool.Reporter(r.Store).Carry(); d != nil {
					reported := report.Missing
					extra = &registry.Extra{SQL: report.CarrySQL, Arg: d.JSON, Result: &reported}
					defer func() { d.Done(reported, err) }()
				}
			}
			b.results, err = op.RunWith(ctx, db, extra, b.requests...)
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

// update runs op in a batch. If the batch fails or skips the row, update runs op alone on Pool.Work, where waiting for
// a row lock delays no other lease. A result of NoRow therefore means that the lease is lost.
func (t *Term) update(ctx context.Context, op registry.LeaseOp, timeout time.Duration) (registry.LeaseResult, error) {
	ctx, cancel := t.Pool.Latency.WithTimeout(ctx, t.Pool.Latency.Extend(timeout)) // extended once for each statement
	defer cancel()
	r := registry.LeaseRequest{Lease: t.lease}
	if result, err := runBatched(ctx, t.Pool, op, r); err == nil && result != registry.NoRow {
		return result, nil
	}
	results, err := op.Waiting().Run(ctx, t.Pool.Work, r)
	return results[0], err
}

// tryBatched reports whether op succeeded in a batch. If not, the caller finds out why with its own statement.
func (t *Term) tryBatched(op registry.LeaseOp, to Progress) bool {
	gather := gatherFor
	if op == registry.Advance && (t.Pace.Wanted() || t.Pace.Tick() <= demand.QuickTick) { // a reader may be waiting
		gather = 0
	}
	result, err := runGathered(t.Work, t.Pool, op, registry.LeaseRequest{Lease: t.currentLease(), From: t.applied.floor, To: to.floor}, gather)
	return err == nil && result == registry.OK
}
