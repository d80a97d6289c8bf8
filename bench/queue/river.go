package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/slow"
)

const senders = 32

// riverForm is a configuration of River. River fetches once per cooldown, and at most one job for each free worker. With
// the App's 64 workers and the default cooldown of 100 ms, it could run only 640 jobs a second. Each form lifts that bound.
type riverForm struct {
	queue, name string
	workers     int
	cooldown    time.Duration
}

var (
	shortCooldown = riverForm{"short", "River with 64 workers and a fetch cooldown of 1 ms", workers, river.FetchCooldownMin}
	manyWorkers   = riverForm{"many", "River with 10,000 workers and the default fetch cooldown", river.QueueNumWorkersMax, river.FetchCooldownDefault}
)

// with calls f while a River client of this form runs.
func (form riverForm) with(ctx context.Context, pool *pgxpool.Pool, f func(*pings) error) error {
	logger := slog.New(slog.DiscardHandler)
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: logger})
	if err != nil {
		return err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return err
	}
	p := &pings{}
	handlers := river.NewWorkers()
	river.AddWorker(handlers, river.WorkFunc(func(_ context.Context, job *river.Job[ping]) error {
		p.handle(job.Args)
		return nil
	}))
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		Logger: logger, Workers: handlers, FetchCooldown: form.cooldown,
		// River announces one insert per cooldown. The last jobs of a round would otherwise wait for a second.
		FetchPollInterval: river.FetchCooldownDefault,
		Queues:            map[string]river.QueueConfig{form.queue: {MaxWorkers: form.workers}},
	})
	if err != nil {
		return err
	}
	p.store = func(ctx context.Context, job ping) error {
		_, err := client.Insert(ctx, job, &river.InsertOpts{Queue: form.queue})
		return err
	}
	p.unfinished = func(ctx context.Context) (int, error) {
		return count(ctx, pool, "SELECT count(*) FROM river_job WHERE state IN ('available', 'running', 'retryable', 'discarded')")
	}
	if err := client.Start(ctx); err != nil {
		return err
	}
	err = f(p)
	return errors.Join(err, client.Stop(context.WithoutCancel(ctx)))
}

// Rate compares the rate of concurrent senders, timed until the last result is committed. The form of River with the
// better median is the baseline.
func Rate(ctx context.Context, c Contest) ([]Result, error) {
	return c.rate(ctx, fmt.Sprintf("rate of queued commands, %d senders", senders), 0, shortCooldown, manyWorkers)
}

// SlowRate is [Rate] for handlers that wait 200 ms.
func SlowRate(ctx context.Context, c Contest) ([]Result, error) {
	fast := riverForm{"fast", "River with 10,000 workers and a fetch cooldown of 1 ms", river.QueueNumWorkersMax, river.FetchCooldownMin}
	return c.rate(ctx, fmt.Sprintf("rate of queued commands that wait 200 ms, %d senders", senders), slow.Latency, fast, manyWorkers)
}

func (c Contest) rate(ctx context.Context, name string, wait time.Duration, first, second riverForm) ([]Result, error) {
	sending := 3 * time.Second
	if c.Quick {
		sending = time.Second
	}
	side := func(name string, p *pings) Side {
		p.wait.Store(int64(wait))
		return Side{name, func() (float64, error) {
			before := p.sent.Load()
			start := time.Now()
			_, err := callers.PerSecond(ctx, senders, sending, func(ctx context.Context, _, _ int) error { return p.send(ctx) })
			if err == nil {
				err = p.drain(ctx)
			}
			return float64(p.sent.Load()-before) / time.Since(start).Seconds(), err
		}}
	}
	var rates [][]float64
	err := withApp(ctx, c.Pool, func(ctx context.Context, a *app) error {
		return first.with(ctx, c.Second, func(one *pings) error {
			return second.with(ctx, c.Second, func(other *pings) (err error) {
				rates, err = c.compareWarm("per second", side("App", &a.pings), side(first.name, one), side(second.name, other))
				return err
			})
		})
	})
	if err != nil {
		return nil, err
	}
	medians := []float64{percentile(rates[1], 50), percentile(rates[2], 50)}
	best := slices.Index(medians, slices.Max(medians))
	against := []riverForm{first, second}[best].name
	return []Result{{Name: name, Against: against, Bound: 1, Rounds: divide(rates[0], rates[1+best])}}, nil
}

// Latency compares the median time from the send to the handler's start, on an idle queue. The pings are further apart
// than River's cooldown, so it delays none.
func Latency(ctx context.Context, c Contest) ([]Result, error) {
	side := func(name string, p *pings) Side {
		return Side{name, func() (float64, error) {
			median, err := p.latencies(ctx, 100, 20*time.Millisecond, 50)
			return median * 1000, err
		}}
	}
	var times [][]float64
	err := withApp(ctx, c.Pool, func(ctx context.Context, a *app) error {
		return shortCooldown.with(ctx, c.Second, func(jobs *pings) (err error) {
			times, err = c.compareWarm("latency (µs)", side("App", &a.pings), side("River", jobs))
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	return []Result{{Name: "latency of a queued command", Against: shortCooldown.name, Bound: 1.5, AtMost: true, Rounds: divide(times[0], times[1])}}, nil
}
