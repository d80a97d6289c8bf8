package pgstore_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// maintenanceTracer records which maintenance functions have been called.
type maintenanceTracer struct{ ranges, outcomes atomic.Bool }

func (m *maintenanceTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	m.ranges.CompareAndSwap(false, strings.Contains(q.SQL, "ensure_ranges"))
	m.outcomes.CompareAndSwap(false, strings.Contains(q.SQL, "turn_outcomes"))
	return ctx
}

func (*maintenanceTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (m *maintenanceTracer) TraceBatchStart(ctx context.Context, conn *pgx.Conn, b pgx.TraceBatchStartData) context.Context {
	for _, q := range b.Batch.QueuedQueries {
		m.TraceQueryStart(ctx, conn, pgx.TraceQueryStartData{SQL: q.SQL})
	}
	return ctx
}

func (*maintenanceTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*maintenanceTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func TestIdleRunUsesOnePoolConnection(t *testing.T) {
	t.Parallel()
	var called maintenanceTracer
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.Tracer = &called }))
	store := openStore(t, pool, pgstore.Config{})
	// As in an App, the process report uses the workers' connections. On the store's, it could overlap a slow task.
	workers, err := service.Open(pool, pool.Config(), service.MinConns)
	livetest.Check(t, err)
	t.Cleanup(workers.Close)
	livetest.Start(t, func(ctx context.Context) error { return store.Run(service.WithPool(ctx, workers)) })
	livetest.Eventually(t, "both tasks have run", func() bool { return called.ranges.Load() && called.outcomes.Load() })
	if n := store.Pool().Stat().NewConnsCount(); n != 1 {
		t.Errorf("the store opened %d connections, want 1", n)
	}
}
