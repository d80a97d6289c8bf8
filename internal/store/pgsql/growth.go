package pgsql

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// maxGrowthWaits is the number of waits after which a pool counts as busy.
const maxGrowthWaits = 50

// DeferGrowth makes the callers of each pool of cfg take turns on its first connection. This suits a short-lived pool,
// because the server spends more on a new session than on a few statements. The pool grows as usual once many callers have
// had to wait, or one has waited for patience or a tenth of its remaining time. DeferGrowth does nothing if cfg has a
// tracer.
func DeferGrowth(cfg *pgxpool.Config, patience time.Duration) {
	if cfg.ConnConfig.Tracer == nil {
		cfg.ConnConfig.Tracer = &growthGate{patience: patience}
	}
}

// growthGate is a tracer, because pgxpool has no other hook that runs before it decides to connect.
type growthGate struct {
	patience time.Duration
	queues   sync.Map // *connQueue by pool
}

// connQueue holds the callers that wait for the first connection of a pool.
type connQueue struct {
	first chan struct{} // held by the next caller until it has the connection
	waits atomic.Int32
}

// firstKey marks the context of the caller that is first in the queue of a pool.
type firstKey struct{ pool *pgxpool.Pool }

func (g *growthGate) TraceAcquireStart(ctx context.Context, pool *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if stat := pool.Stat(); stat.TotalConns() > 1 || stat.MaxConns() == 1 {
		return ctx
	}
	stored, _ := g.queues.LoadOrStore(pool, &connQueue{first: make(chan struct{}, 1)})
	q := stored.(*connQueue)
	if isOnlyConnBusy(pool) && q.waits.Add(1) > maxGrowthWaits {
		return ctx
	}
	patience := g.patience
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/10)
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case q.first <- struct{}{}:
	case <-waiting.Done():
		return ctx
	}
	// The hook for a release runs before the connection is idle, so it cannot end this wait.
	for isOnlyConnBusy(pool) {
		if !backoff.Sleep(waiting, 2*time.Millisecond) {
			break
		}
	}
	return context.WithValue(ctx, firstKey{pool}, q)
}

func isOnlyConnBusy(pool *pgxpool.Pool) bool {
	stat := pool.Stat()
	return stat.TotalConns() == 1 && stat.IdleConns() == 0
}

func (*growthGate) TraceAcquireEnd(ctx context.Context, pool *pgxpool.Pool, _ pgxpool.TraceAcquireEndData) {
	if q, ok := ctx.Value(firstKey{pool}).(*connQueue); ok {
		<-q.first
	}
}

func (*growthGate) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (*growthGate) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
