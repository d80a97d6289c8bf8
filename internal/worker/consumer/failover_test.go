package consumer

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A batch that fails is applied again from memory, where a failover may have left lost events.
func TestNoHandlerRunsUnderTheLeaseOfAnEarlierTimeline(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var promoted atomic.Bool
	var leasedOn atomic.Int64
	w.handle = func(ctx context.Context, tx pgx.Tx, _ eventstore.RecordedEvent) error {
		if !promoted.Swap(true) {
			w.exec("CREATE OR REPLACE FUNCTION daybook.server_timeline() RETURNS bigint LANGUAGE sql AS 'SELECT 1000::bigint'")
			return errors.New("try again")
		}
		var timeline int64
		err := tx.QueryRow(ctx, "SELECT timeline FROM daybook.segments").Scan(&timeline)
		leasedOn.CompareAndSwap(0, timeline)
		return err
	}
	w.append("a", "first")
	w.append("b", "second")
	var cfg Config
	cfg.Lease = time.Hour
	w.run(w.worker(cfg))
	livetest.Eventually(t, "the handler runs again", func() bool { return leasedOn.Load() != 0 })
	if got := leasedOn.Load(); got != 1000 {
		t.Errorf("the handler ran under a lease of timeline %d, want 1000", got)
	}
}
