package lease

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A shutdown takes less than two seconds.
const (
	gracePeriod   = time.Second            // for batches in progress
	releasePeriod = 900 * time.Millisecond // for releasing the leases
)

// Run runs workers, and the heartbeats of their members, until ctx ends. It then returns within two seconds, extended
// by the latency of the database. A worker that stops does not end Run.
//
// Run returns the quoted consumer names of the workers that have not ended or have hung handlers. If there are none,
// every commit is decided and no goroutine is left.
func Run(ctx context.Context, pool *service.Pool, workers ...*Worker) (hung []string) {
	var all sync.WaitGroup
	members := map[*Member]bool{}
	ended := make([]chan struct{}, len(workers))
	for i, w := range workers {
		if m := w.member; m != nil && !members[m] {
			members[m] = true
			m.reset()
			all.Go(func() { m.run(ctx, pool) })
		}
		ended[i] = make(chan struct{})
		all.Go(func() {
			defer close(ended[i])
			w.run(ctx, pool)
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	<-ctx.Done()
	backoff.SleepOrWake(context.Background(), pool.Latency.Extend(gracePeriod), done)
	backoff.SleepOrWake(context.Background(), pool.Latency.Extend(releasePeriod), done)
	for i, w := range workers {
		select {
		case <-ended[i]:
			if w.Status().Hung == "" {
				continue
			}
		default:
		}
		hung = append(hung, strconv.Quote(w.spec.Name))
	}
	if len(hung) == 0 {
		<-done
	}
	return hung
}
