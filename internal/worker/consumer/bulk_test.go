package consumer

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// worldBulk holds events, each of which counts as 1,000 bytes. It is never full by itself.
type worldBulk struct {
	worldPlan
	largest *atomic.Int64
}

func (b *worldBulk) Add(_ context.Context, _ pgsql.DB, events []eventstore.RecordedEvent) (bool, error) {
	b.events = append(b.events, events...)
	b.largest.Store(max(b.largest.Load(), int64(len(b.events))))
	return false, nil
}

func (b *worldBulk) Rows() int { return 1_000_000 } // enough to be held for a minute
func (b *worldBulk) Size() int { return 1000 * len(b.events) }

func (b *worldBulk) Flush(ctx context.Context, tx pgx.Tx) error { return b.Apply(ctx, tx, nil) }

func TestBulkIsWrittenWhenItHasUsedUpTheBudget(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var want []string
	for n := range 50 {
		want = append(want, strconv.Itoa(n))
	}
	end := w.append("a", want...)
	pool, err := service.Open(w.pool, w.pool.Config(), service.MinConns)
	livetest.Check(t, err)
	defer pool.Close()
	budget := lease.Shared[bulkBudget](pool, bulkBudgetKey{})
	budget.groupLimit = 4 * 12_000
	var largest atomic.Int64
	rebuild := Rebuild{Bulk: func() Bulk { return &worldBulk{worldPlan{w: w}, &largest} }}
	worker := New(Spec{Ref: testRef, Applier: w, Rebuild: rebuild}, w.store.Log(), Config{BatchSize: 3, Timeout: DefaultTimeout})
	stop := livetest.Start(t, func(ctx context.Context) error { return Run(ctx, pool, worker) })
	w.waitForCheckpoint(end)
	stop()
	if got := w.appliedValues(); !slices.Equal(got, want) || largest.Load() != 12 {
		t.Errorf("the largest bulk had %d events, want 12; applied were %v", largest.Load(), got)
	}
	if budget.shares != 0 || budget.used != 0 {
		t.Errorf("%d shares still use %d bytes", budget.shares, budget.used)
	}
}
