package commands

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// tellEvery is how often the progress of running commands is stored.
const tellEvery = 50 * time.Millisecond

// workers runs commands for a [leader] or [claimant], and collects the verdicts for its loop to commit.
type workers struct {
	*Dispatcher
	group      sync.WaitGroup
	wake       chan struct{} // for the loop
	nextReport time.Time

	mu      sync.Mutex
	running map[*entry]struct{}
	ended   []*entry // not committed yet
	results int      // bytes in ended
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

// free returns the number of commands that may start. The caller holds mu.
func (w *workers) free() int {
	if len(w.ended) >= w.cfg.BatchSize || w.results >= pagesize.Bytes {
		return 0
	}
	return w.cfg.Workers - int(w.busy.Load())
}

// start calls run on a new goroutine, and then done with mu held. The caller holds mu.
func (w *workers) start(ctx context.Context, e *entry, run func(context.Context, *entry) (verdict, error), done func(*entry, error)) {
	w.running[e] = struct{}{}
	w.busy.Add(1)
	if e.fault == nil && e.began.IsZero() {
		e.began = time.Now()
	}
	w.group.Go(func() {
		v, err := run(context.WithValue(ctx, progressKey{}, &e.said), e)
		if err == nil {
			err = w.makeStorable(ctx, e, &v)
		}
		if err == nil && v.state == bus.OperationFailed && !e.logged {
			e.logged = true
			instrument.From(ctx).QueueFailure(e.command.Type)
			w.log.Warn("a command failed", "type", e.command.Type, "id", e.command.ID, "code", v.code, "reason", personal.Loggable(e.event.Data, v.reason))
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.running, e)
		w.busy.Add(-1)
		if err == nil {
			e.verdict, w.ended = &v, append(w.ended, e)
			w.results += len(v.result)
		} else {
			e.began = time.Time{}
		}
		done(e, err)
		signal(w.wake)
	})
}

// dropEnded forgets the first n verdicts. The caller holds mu.
func (w *workers) dropEnded(n int) {
	for _, e := range w.ended[:n] {
		w.results -= len(e.verdict.result)
	}
	w.ended = slices.Delete(w.ended, 0, n)
}

// runner is a running command with progress to report.
type runner struct {
	*entry
	fraction float64
	note     string
	said     bool // the handler has said something new
	age      time.Duration
}

// report stores the progress of running commands, if that is due. After a failure the next call tries again.
func (w *workers) report(ctx context.Context) {
	if time.Now().Before(w.nextReport) {
		return
	}
	w.nextReport = time.Now().Add(tellEvery)
	var running []runner
	w.mu.Lock()
	for e := range w.running {
		r := runner{entry: e, age: time.Since(e.began)}
		if r.fraction, r.note, r.said = e.said.take(); e.fault == nil && (r.said || !e.toldRunning && r.age >= tellEvery) {
			running = append(running, r)
		}
	}
	w.mu.Unlock()
	if len(running) == 0 {
		return
	}
	err := w.send(ctx, w.db, func(b *pgx.Batch) { b.Queue(w.sql.run, runArgs(running)...) })
	if err != nil {
		w.log.Debug("dispatcher: storing progress failed", "error", err.Error())
	}
	for _, r := range running {
		if err == nil {
			r.toldRunning = true
			notifyWatchers([]*entry{r.entry})
		} else if r.said {
			r.entry.said.again()
		}
	}
}
