package watch

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestCallsThatTimeOutTogetherShareTheirSamples(t *testing.T) {
	t.Parallel()
	const calls, timeout = 1000, 400 * time.Millisecond
	pool := pgtest.New(t)
	conns, err := service.Open(pool, pool.Config(), service.MinConns)
	livetest.Check(t, err)
	defer conns.Close()
	blocker, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer blocker.Rollback(t.Context())
	livetest.Exec(t, blocker, "LOCK daybook.operations IN SHARE MODE")

	locks := NewLocks(conns, "daybook")
	var all sync.WaitGroup
	for range calls {
		watch := locks.Watch(t.Context(), timeout)
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		all.Go(func() {
			defer cancel()
			<-ctx.Done()
			if err := watch.Stop(t.Context(), ctx.Err()); !outage.Suspected(err) {
				t.Errorf("the lock does not explain the timeout: %v", err)
			}
		})
	}
	all.Wait()
	if queries := conns.Background.Stat().AcquireCount(); queries >= calls {
		t.Errorf("%d calls made %d queries", calls, queries)
	}
}
