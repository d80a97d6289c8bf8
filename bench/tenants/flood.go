package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	backlog       = 2000 // of the flooding tenant
	quietCommands = 200  // in a round
	quietInterval = 15 * time.Millisecond
)

// job is a queued command. Its handler waits, as for another service, and appends.
type job struct{ Wait time.Duration }

type queue struct {
	app     *daybook.App
	sent    atomic.Int64
	waiting sync.Map     // by stream, a function to call when its job has committed
	gate    sync.RWMutex // holds the handlers back while the backlog is built
}

// Flood compares the latency of a quiet tenant's queued commands with and without another tenant's backlog. With
// handlers that wait, the tenants compete for workers. Otherwise they compete for processors.
func Flood(ctx context.Context, c *contest) (results []Result, _ error) {
	q := &queue{app: daybook.New(c.pool, config)}
	c.atEnd(q.app.Close)
	notebooks := register(q.app)
	daybook.Handle(q.app, "notebook.job", func(ctx context.Context, id string, j job) (bus.Reply, error) {
		q.gate.RLock()
		defer q.gate.RUnlock()
		time.Sleep(j.Wait)
		if _, err := notebooks.Handle(ctx, id, func(int) ([]noted, error) { return []noted{noted(note)}, nil }); err != nil {
			return bus.Reply{}, err
		}
		if done, first := q.waiting.LoadAndDelete(id); first {
			done.(func())()
		}
		return bus.Reply{}, nil
	})
	if err := errors.Join(q.app.Migrate(ctx), q.app.Tenants().Add(ctx, "quiet"), q.app.Tenants().Add(ctx, "flood")); err != nil {
		return nil, err
	}
	c.start(ctx, q.app.Run)
	if _, err := q.quietP99(ctx, job{}); err != nil { // warm connections and plans
		return nil, err
	}
	for _, entry := range []struct {
		wait  time.Duration
		bound float64
	}{{50 * time.Millisecond, 3.8}, {0, 20}} {
		j := job{entry.wait}
		name := fmt.Sprintf("quiet p99 beside a flood, handlers wait %d ms", j.Wait.Milliseconds())
		ratios, err := c.compare(name+" (ms)", Side{"flooded", func() (float64, error) { return q.floodedP99(ctx, j) }},
			Side{"alone", func() (float64, error) { return q.quietP99(ctx, j) }})
		if err != nil {
			return results, err
		}
		results = append(results, Result{Name: name, Against: "the quiet tenant alone", Bound: entry.bound, AtMost: true, Rounds: ratios})
	}
	return results, errors.Join(q.app.WaitIdle(ctx), checkCounts(ctx, q.sent.Load(), c.pool))
}

func (q *queue) enqueue(ctx context.Context, tenant string, j job, done func()) error {
	id := fmt.Sprint(q.sent.Add(1))
	q.waiting.Store(id, done)
	_, err := q.app.Enqueue(daybook.WithTenant(ctx, tenant), id, j)
	return err
}

// quietP99 returns the milliseconds from Enqueue to the handler's commit. A slow command does not delay the next one.
func (q *queue) quietP99(ctx context.Context, j job) (float64, error) {
	times := make([]float64, quietCommands)
	var all errgroup.Group
	for i := range times {
		start, done := time.Now(), make(chan struct{})
		all.Go(func() error {
			if err := q.enqueue(ctx, "quiet", j, func() { close(done) }); err != nil {
				return err
			}
			select {
			case <-done:
			case <-ctx.Done():
			}
			times[i] = time.Since(start).Seconds() * 1000
			return ctx.Err()
		})
		backoff.Sleep(ctx, quietInterval)
	}
	err := all.Wait()
	slices.Sort(times)
	return times[len(times)*99/100-1], err
}

// floodedP99 is quietP99 while 32 callers of another tenant refill its backlog.
func (q *queue) floodedP99(ctx context.Context, j job) (float64, error) {
	flooding, stop := context.WithCancel(ctx)
	flood, flooding := errgroup.WithContext(flooding)
	queued := make(chan struct{}, backlog)
	q.gate.Lock()
	for range 32 {
		flood.Go(func() (err error) {
			for err == nil && flooding.Err() == nil {
				select {
				case queued <- struct{}{}:
					err = q.enqueue(ctx, "flood", j, func() { <-queued })
				case <-flooding.Done():
				}
			}
			return err
		})
	}
	for len(queued) < backlog && backoff.Sleep(flooding, 10*time.Millisecond) {
	}
	q.gate.Unlock()
	backoff.Sleep(ctx, 250*time.Millisecond) // all workers left the gate at once
	p99, err := q.quietP99(ctx, j)
	fmt.Printf("  backlog at the end: %d\n", len(queued))
	stop()
	return p99, errors.Join(err, flood.Wait(), q.app.WaitIdle(ctx))
}
