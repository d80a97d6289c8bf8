package consumer

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// patience is how long Run waits for handlers after ctx has ended.
const patience = 2*time.Second - 100*time.Millisecond

// ShutdownError names the consumers whose handlers did not return in time. Their goroutines are still there; what they
// do can no longer commit, and their leases are free.
type ShutdownError struct{ Consumers []string }

func (e *ShutdownError) Error() string {
	return fmt.Sprintf("consumer: shut down: handlers of %s ignore the end of their context and still run: let them watch ctx",
		strings.Join(e.Consumers, ", "))
}

// Run runs workers on db until ctx ends, and then ends within two seconds, extended by the latency of the database.
// Workers that have stopped do not end it. The error is nil or a [*ShutdownError], also for handlers that were left before.
// It also sends the heartbeats of the workers' members.
func Run(ctx context.Context, db *service.Pool, workers ...*Worker) error {
	var all sync.WaitGroup
	members := map[*Member]bool{}
	running := make([]chan struct{}, len(workers))
	for i, w := range workers {
		if m := w.member; m != nil && !members[m] {
			members[m] = true
			m.reset()
			all.Go(func() { m.beat(ctx, db) })
		}
		running[i] = make(chan struct{})
		all.Go(func() {
			defer close(running[i])
			w.run(ctx, db)
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	<-ctx.Done()
	backoff.SleepOrWake(context.Background(), db.Latency.Extend(grace), done)          // for batches in progress
	backoff.SleepOrWake(context.Background(), db.Latency.Extend(patience-grace), done) // for releasing the leases
	late := &ShutdownError{}
	for i, w := range workers {
		select {
		case <-running[i]:
			if w.hung() == "" {
				continue
			}
		default:
		}
		late.Consumers = append(late.Consumers, fmt.Sprintf("%q", w.spec.Name))
	}
	if len(late.Consumers) == 0 {
		<-done
		return nil
	}
	return late
}
