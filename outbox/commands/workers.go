package commands

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/worker/crash"
)

// reportEvery is how often the progress of running commands is stored.
const reportEvery = 50 * time.Millisecond

// workers runs commands for a [leader] or [claimant], and collects the results for its loop to commit.
type workers struct {
	*Dispatcher
	group      sync.WaitGroup
	wake       chan struct{} // wakes the loop
	nextReport time.Time
	// leading is set for a leader. A claimant reports results to the leader through their operations, so it needs them all.
	leading bool

	mu          sync.Mutex
	running     map[*entry]struct{}
	finished    []*entry // not committed yet
	resultBytes int      // total size of the values in finished
	handedOver  int      // results that their sagas have committed since the last observation
}

func newWorkers(d *Dispatcher, leading bool) *workers {
	return &workers{Dispatcher: d, leading: leading, wake: make(chan struct{}, 1), running: map[*entry]struct{}{}}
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
	e.share.Start()
	if e.decodeErr == nil && e.began.IsZero() {
		e.began = time.Now()
	}
	w.group.Go(func() {
		ctx := tenancy.AsWorker(ctx, e.tenant)
		res, err := run(context.WithValue(ctx, progressKey{}, &e.progress), e)
		if err == nil {
			err = w.makeStorable(ctx, e, &res)
		}
		if err == nil && res.state == bus.OperationFailed && !e.failureLogged {
			e.failureLogged = true
			instrument.From(ctx).QueueFailure(e.command.Type)
			w.log.Warn("a command failed", e.logAttributes("code", res.code, "reason", personal.Loggable(e.event.Data, res.reason))...)
		}
		// After a crash the result goes to the reply consumer, which can isolate a reaction that kills the process.
		committed := err == nil && w.leading && !crash.Watched(w.conns) && w.handResultToSaga(ctx, e, res)
		if w.leading && errors.Is(err, errGone) { // nothing may be stored for it
			res, err, committed = result{state: bus.OperationRefused, stored: true}, nil, true
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		e.share.Stop()
		delete(w.running, e)
		w.busy.Add(-1)
		switch {
		case committed:
			e.result = &res
			w.handedOver++
		case err == nil:
			e.result, w.finished = &res, append(w.finished, e)
			w.resultBytes += len(res.value)
		default:
			e.began = time.Time{}
		}
		done(e, err)
		backoff.Wake(w.wake)
	})
}

// dropFinished forgets the first n finished commands. The caller holds mu.
func (w *workers) dropFinished(n int) {
	for _, e := range w.finished[:n] {
		w.resultBytes -= len(e.result.value)
	}
	w.finished = slices.Delete(w.finished, 0, n)
}

// Progress reports the progress of the command that is being handled under ctx. fraction is clamped to the range 0 to
// 1, and note is truncated to 1,000 bytes. Watchers of the operation see the latest values within about 100 ms.
//
// Progress only writes to memory, so it is cheap to call. It does nothing unless a [Dispatcher] is running the command.
func Progress(ctx context.Context, fraction float64, note string) {
	p, ok := ctx.Value(progressKey{}).(*progress)
	if !ok {
		return
	}
	if math.IsNaN(fraction) {
		fraction = 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fraction, p.note, p.changed = min(max(fraction, 0), 1), safetext.Truncate(note, maxNote), true
}

// progressKey is the context key of a *progress. The pointer must travel in the context, because the bus and its
// middleware lie between the dispatcher and the user's handler.
type progressKey struct{}

// progress holds the values of a handler's latest call of Progress.
type progress struct {
	mu       sync.Mutex
	fraction float64
	note     string
	changed  bool
}

// take returns the latest values, and reports whether they have changed since the previous call.
func (p *progress) take() (fraction float64, note string, changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, p.changed = p.changed, false
	return p.fraction, p.note, changed
}

// markChanged makes take report a change again, after its values could not be stored.
func (p *progress) markChanged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed = true
}

func (p *progress) last() (fraction float64, note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fraction, p.note
}

type progressReport struct {
	*entry
	fraction float64
	note     string
	changed  bool // the handler has reported new values
	age      time.Duration
}

// reportProgress stores the progress of running commands, at most once per reportEvery. It retries after a failure.
func (w *workers) reportProgress(ctx context.Context) {
	if time.Now().Before(w.nextReport) {
		return
	}
	w.nextReport = time.Now().Add(reportEvery)
	var running []progressReport
	w.mu.Lock()
	for e := range w.running {
		r := progressReport{entry: e, age: time.Since(e.began)}
		if r.fraction, r.note, r.changed = e.progress.take(); e.decodeErr == nil && (r.changed || !e.reportedRunning && r.age >= reportEvery) {
			running = append(running, r)
		}
	}
	w.mu.Unlock()
	if len(running) == 0 {
		return
	}
	err := w.sendBatch(ctx, w.db, func(b *pgx.Batch) { b.Queue(w.sql.progress, progressArgs(running)...) })
	if err != nil {
		w.log.Debug("dispatcher: storing progress failed", "error", err.Error())
	}
	for _, r := range running {
		if err == nil {
			r.reportedRunning = true
			notifyWatchers(r.entry)
		} else if r.changed {
			r.progress.markChanged()
		}
	}
}

func progressArgs(running []progressReport) []any {
	var ids, notes []string
	var fractions []float32
	var ages []float64
	for _, r := range running {
		ids, notes = append(ids, r.command.ID.String()), append(notes, r.note)
		fractions, ages = append(fractions, float32(r.fraction)), append(ages, r.age.Seconds())
	}
	return []any{ids, fractions, notes, ages}
}
