package commands

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// reportEvery is how often the progress of running commands is stored.
const reportEvery = 50 * time.Millisecond

// workers runs commands for a [leader] or [claimant], and collects the results for its loop to commit.
type workers struct {
	*Dispatcher
	group      sync.WaitGroup
	wake       chan struct{} // wakes the loop
	nextReport time.Time

	mu          sync.Mutex
	running     map[*entry]struct{}
	finished    []*entry // not committed yet
	resultBytes int      // total size of the values in finished
}

func newWorkers(d *Dispatcher) *workers {
	return &workers{Dispatcher: d, wake: make(chan struct{}, 1), running: map[*entry]struct{}{}}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// freeWorkers returns the number of commands that may start. The caller holds mu.
func (w *workers) freeWorkers() int {
	if len(w.finished) >= w.cfg.BatchSize || w.resultBytes >= pagesize.Bytes {
		return 0
	}
	return w.cfg.Workers - int(w.busy.Load())
}

// start calls run on a new goroutine, and then done with mu held. The caller holds mu.
func (w *workers) start(ctx context.Context, e *entry, run func(context.Context, *entry) (result, error), done func(*entry, error)) {
	w.running[e] = struct{}{}
	w.busy.Add(1)
	if e.decodeErr == nil && e.began.IsZero() {
		e.began = time.Now()
	}
	w.group.Go(func() {
		res, err := run(context.WithValue(ctx, progressKey{}, &e.progress), e)
		if err == nil {
			err = w.makeStorable(ctx, e, &res)
		}
		if err == nil && res.state == bus.OperationFailed && !e.failureLogged {
			e.failureLogged = true
			instrument.From(ctx).QueueFailure(e.command.Type)
			w.log.Warn("a command failed", "type", e.command.Type, "id", e.command.ID, "code", res.code, "reason", personal.Loggable(e.event.Data, res.reason))
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.running, e)
		w.busy.Add(-1)
		if err == nil {
			e.result, w.finished = &res, append(w.finished, e)
			w.resultBytes += len(res.value)
		} else {
			e.began = time.Time{}
		}
		done(e, err)
		signal(w.wake)
	})
}

// dropFinished forgets the first n finished commands. The caller holds mu.
func (w *workers) dropFinished(n int) {
	for _, e := range w.finished[:n] {
		w.resultBytes -= len(e.result.value)
	}
	w.finished = slices.Delete(w.finished, 0, n)
}
