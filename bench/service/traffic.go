package service

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// Reader says who reads the results of commands.
type Reader int

const (
	OnPrimary Reader = iota // a token read follows a fifth of the commands
	Watchers                // a watcher awaits the row of each posting; all postings belong to one tenant
	Nobody                  // nothing reads or waits
	Elsewhere               // the same, in a process that does not run the view whose lag is measured
)

// Traffic is a number of commands that arrive at random times, whether or not earlier ones have returned.
type Traffic struct {
	Commands int
	Duration time.Duration
	Seed     uint64
	Reader   Reader
}

type arrival struct {
	request
	after time.Duration // the start of the traffic
	read  bool
}

// plan draws independent, uniform times. Those are the arrivals of a Poisson process, given their number.
func (t Traffic) plan(r *requests, f features) []arrival {
	random := rand.New(rand.NewPCG(t.Seed, 0))
	account := func(int) int {
		if t.Reader == Watchers {
			return random.IntN(accounts/f.tenants) * f.tenants
		}
		return random.IntN(accounts)
	}
	times := make([]time.Duration, t.Commands)
	for i := range times {
		times[i] = time.Duration(random.Int64N(int64(t.Duration)))
	}
	slices.Sort(times)
	kinds := random.Perm(t.Commands)
	reads := random.Perm(t.Commands)
	arrivals := make([]arrival, t.Commands)
	for i := range arrivals {
		a := &arrivals[i]
		a.after = times[i]
		a.read = reads[i]%5 == 0 && t.Reader != Watchers && t.Reader != Nobody && t.Reader != Elsewhere
		if f.workflows {
			a.request = r.mixWith(kinds[i], account)
		} else {
			a.request = r.posting(account)
		}
	}
	return arrivals
}

// play handles each arrival at its time, and takes at least t.Duration. It returns the durations of those with a read.
func (t Traffic) play(ctx context.Context, arrivals []arrival, handle func(context.Context, arrival) error) ([]time.Duration, error) {
	var reads recorder[time.Duration]
	reads.start()
	running, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for _, a := range arrivals {
		backoff.Sleep(ctx, a.after-time.Since(start))
		running.Go(func() error {
			sent := time.Now()
			err := handle(ctx, a)
			if a.read {
				reads.add(time.Since(sent))
			}
			return err
		})
	}
	backoff.Sleep(ctx, t.Duration-time.Since(start))
	err := running.Wait()
	return reads.stop(), err
}

// recorder keeps the values that are added between start and stop. It is safe for concurrent use.
type recorder[T any] struct {
	mu     sync.Mutex
	on     bool
	values []T
}

func (r *recorder[T]) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.on = true
	r.values = nil
}

func (r *recorder[T]) add(value T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.on {
		r.values = append(r.values, value)
	}
}

func (r *recorder[T]) stop() []T {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.on = false
	return r.values
}
