package queue

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/outbox/commands"
)

const (
	// smallBacklog is the baseline of the memory figure, and the number of newsletters in a transaction.
	smallBacklog = 5000
	hangingCalls = 200
	pingInterval = 5 * time.Millisecond
	againstAlone = "the same command alone"
)

// p99 returns the 99th percentile of the pings' latencies, in milliseconds.
func (a *app) p99(ctx context.Context) (float64, error) {
	return a.latencies(ctx, 500, pingInterval, 99)
}

// Throttled measures what a backlog of throttled commands costs: memory, and the latency of an unrelated command.
func Throttled(ctx context.Context, c Contest) ([]Result, error) {
	backlog := 500_000
	if c.Quick {
		backlog /= 10
	}
	memory, err := heapGrowth(ctx, c.Pool, backlog)
	if err != nil {
		return nil, err
	}
	results := []Result{{Name: "live heap with 500,000 commands waiting", Against: "5,000 waiting", Bound: 1.5, AtMost: true, Rounds: []float64{memory}}}
	// Only one App runs at a time. Otherwise the work for the backlog would slow down both sides.
	side := func(name string, pool *pgxpool.Pool) Side {
		return Side{name, func() (p99 float64, err error) {
			err = withApp(ctx, pool, func(ctx context.Context, a *app) (err error) {
				if _, err := a.latencies(ctx, 200, pingInterval, 99); err != nil { // warm connections and plans
					return err
				}
				p99, err = a.p99(ctx)
				return err
			})
			return p99, err
		}}
	}
	times, err := c.Compare("p99 (ms)", side("beside the backlog", c.Pool), side("alone", c.Second))
	if err != nil {
		return results, err
	}
	return append(results, Result{
		Name: "p99 beside 500,000 throttled commands", Against: againstAlone, Bound: 2, AtMost: true, Rounds: divide(times[0], times[1]),
	}), nil
}

// heapGrowth builds the backlog in a running App, and divides its heap by that with a small backlog.
func heapGrowth(ctx context.Context, pool *pgxpool.Pool, backlog int) (float64, error) {
	without := liveHeap(ctx)
	var heaps []float64
	err := withApp(ctx, pool, func(ctx context.Context, a *app) error {
		sent := 0
		for _, size := range []int{smallBacklog, backlog} {
			start := time.Now()
			for ; sent < size; sent += smallBacklog {
				if err := a.sendNewsletters(ctx, sent); err != nil {
					return err
				}
			}
			took := time.Since(start)
			// The dispatcher reads in order, so it has seen every newsletter when this ping starts.
			wait, err := a.latency(ctx)
			if err != nil {
				return err
			}
			heap := liveHeap(ctx)
			heaps = append(heaps, heap)
			fmt.Printf("  %d waiting: sent in %.1f s, the next command waited %.0f ms; live heap %.1f MB, %.1f MB before the App\n",
				size, took.Seconds(), wait, heap/1e6, without/1e6)
		}
		return a.drain(ctx)
	})
	if err != nil {
		return 0, err
	}
	return heaps[1] / heaps[0], nil
}

// sendNewsletters sends a small backlog in one transaction, to readers with consecutive numbers.
func (a *app) sendNewsletters(ctx context.Context, first int) error {
	batch := make([]bus.Command, smallBacklog)
	for i := range batch {
		var err error
		batch[i], err = a.Bus().Prepare(ctx, newsletter{Issue: 1}, bus.To("reader-"+strconv.Itoa(first+i)))
		if err != nil {
			return err
		}
	}
	return pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error { return commands.Enqueue(ctx, tx, batch...) })
}

// liveHeap returns the bytes that this process holds after a collection: the median of five samples within a second.
func liveHeap(ctx context.Context) float64 {
	samples := make([]float64, 5)
	for i := range samples {
		backoff.Sleep(ctx, 200*time.Millisecond) // spreads the samples
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		samples[i] = float64(stats.HeapAlloc)
	}
	return percentile(samples, 50)
}

// Hanging measures the latency of an unrelated command while calls to a provider hang.
func Hanging(ctx context.Context, c Contest) ([]Result, error) {
	var times [][]float64
	err := withApp(ctx, c.Pool, func(ctx context.Context, a *app) (err error) {
		times, err = c.compareWarm("p99 (ms)", Side{"beside the calls", func() (float64, error) {
			p99, err := a.p99BesideCalls(ctx)
			if err != nil {
				return 0, err
			}
			return p99, a.WaitIdle(ctx)
		}}, Side{"alone", func() (float64, error) { return a.p99(ctx) }})
		return err
	})
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("p99 beside %d hanging calls", hangingCalls)
	return []Result{{Name: name, Against: againstAlone, Bound: 2, AtMost: true, Rounds: divide(times[0], times[1])}}, nil
}

func (a *app) p99BesideCalls(ctx context.Context) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second) // before the calls time out, which would free their workers
	defer cancel()
	a.provider.Lock()
	defer a.provider.Unlock()
	before := a.calls.Load()
	for i := range hangingCalls {
		if _, err := a.Enqueue(ctx, "order-"+strconv.Itoa(i), call{}); err != nil {
			return 0, err
		}
	}
	if err := until(ctx, "a call in every worker", func() (bool, error) { return a.calls.Load()-before >= workers, nil }); err != nil {
		return 0, err
	}
	return a.p99(ctx)
}
