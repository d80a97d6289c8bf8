// Package queue measures queued commands: their rate and latency against River, and what waiting ones cost the others.
package queue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// Side is one contestant. Measure runs a round.
type Side struct {
	Name    string
	Measure func() (float64, error)
}

// Result is a figure with its target.
type Result struct {
	Name, Against string
	Bound         float64
	AtMost        bool
	Rounds        []float64
}

// Contest holds what an entry needs.
type Contest struct {
	// Pool and Second lead to two migrated databases.
	Pool, Second *pgxpool.Pool
	// Quick lowers sizes and durations.
	Quick bool
	// Compare measures the sides alternately, and returns the values by side and round.
	Compare func(title string, sides ...Side) ([][]float64, error)
}

// Entry measures related figures.
type Entry func(context.Context, Contest) ([]Result, error)

// compareWarm runs one round of each side before those that count.
func (c Contest) compareWarm(title string, sides ...Side) ([][]float64, error) {
	for _, s := range sides {
		if _, err := s.Measure(); err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
	}
	return c.Compare(title, sides...)
}

func divide(values, baseline []float64) []float64 {
	ratios := make([]float64, len(values))
	for i := range values {
		ratios[i] = values[i] / baseline[i]
	}
	return ratios
}

// percentile returns the lowest value that p percent of the values do not exceed.
func percentile(values []float64, p int) float64 {
	return slices.Sorted(slices.Values(values))[(len(values)*p+99)/100-1]
}

// ping is the command, and River's job, whose handler only notes that it has started.
type ping struct{ N int64 }

// Kind names the job in River.
func (ping) Kind() string { return "ping" }

// pings sends pings through one queue, and counts them.
type pings struct {
	// store adds a ping to the queue, and commits.
	store func(context.Context, ping) error
	// unfinished returns the number of pings whose success the database does not have.
	unfinished func(context.Context) (int, error)

	wait    atomic.Int64 // nanoseconds that each handler waits
	sent    atomic.Int64
	handled atomic.Int64
	timed   sync.Map // by number, the channel that receives the start of a ping's handler
}

func (p *pings) send(ctx context.Context) error { return p.store(ctx, ping{p.sent.Add(1)}) }

func (p *pings) handle(job ping) {
	if started, ok := p.timed.LoadAndDelete(job.N); ok {
		started.(chan time.Time) <- time.Now()
	}
	time.Sleep(time.Duration(p.wait.Load())) // the workload
	p.handled.Add(1)
}

// latency sends a ping, and returns the milliseconds until its handler starts.
func (p *pings) latency(ctx context.Context) (float64, error) {
	job := ping{p.sent.Add(1)}
	started := make(chan time.Time, 1)
	p.timed.Store(job.N, started)
	sent := time.Now()
	if err := p.store(ctx, job); err != nil {
		return 0, err
	}
	select {
	case at := <-started:
		return at.Sub(sent).Seconds() * 1000, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("ping %d has not started: %w", job.N, ctx.Err())
	}
}

// latencies sends n pings at an interval, and returns the pth percentile of their latencies. A slow ping does not delay
// the next one, so a stall counts for every ping that it hits.
func (p *pings) latencies(ctx context.Context, n int, interval time.Duration, pth int) (float64, error) {
	times := make([]float64, n)
	var all errgroup.Group
	for i := range times {
		all.Go(func() (err error) {
			times[i], err = p.latency(ctx)
			return err
		})
		backoff.Sleep(ctx, interval) // paces the pings
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	return percentile(times, pth), p.drain(ctx)
}

// drain returns when every ping has run once, and its success is committed. It queries only after the last handler.
func (p *pings) drain(ctx context.Context) error {
	err := until(ctx, "the end of all pings", func() (bool, error) {
		if p.handled.Load() < p.sent.Load() {
			return false, nil
		}
		n, err := p.unfinished(ctx)
		return n == 0, err
	})
	if err == nil && p.handled.Load() != p.sent.Load() {
		return fmt.Errorf("%d pings ran %d times", p.sent.Load(), p.handled.Load())
	}
	return err
}

func until(ctx context.Context, what string, reached func() (bool, error)) error {
	for {
		if ok, err := reached(); ok || err != nil {
			return err
		}
		if !backoff.Sleep(ctx, 2*time.Millisecond) { // paces the polls
			return errors.Join(fmt.Errorf("wait for %s", what), ctx.Err())
		}
	}
}

func count(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) (n int, err error) {
	err = pool.QueryRow(ctx, sql, args...).Scan(&n)
	return n, err
}
