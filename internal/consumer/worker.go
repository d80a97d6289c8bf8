package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

var (
	errLost     = errors.New("consumer: another owner has taken over")
	errPaused   = errors.New("consumer: paused by an operator")
	errShutdown = errors.New("consumer: shutting down")
	errMoved    = errors.New("consumer: the segment falls to another process")
)

// grace is how long a batch may go on after its worker was asked to end; together with what the end itself needs it
// stays below two seconds.
const grace = time.Second

// Worker applies one consumer. It is made by [New] and run by [Run]; Status is safe for concurrent use.
type Worker struct {
	spec     Spec
	source   Source
	cfg      Config
	owner    string
	log      *slog.Logger
	settings string              // the statement that begins each transaction
	loop     func(*Tenure) error // what the worker does while it owns the segment
	member   *Member             // says whether the segment is this process's; nil: whoever takes it first has it

	// probing: something was away, and one event alone finds out whether it is back. Only the worker's goroutine uses it.
	probing bool
	// most is how many events are tried at once since some took too long; 0: any number. As probing.
	most int
	// nextAbstains is when a standby asks Spec.Abstains again although the segment is owned. As probing.
	nextAbstains time.Time
	// bulkFailed is the end of the last [Bulk] that failed. Batches up to there are applied one by one. As probing.
	bulkFailed Progress
	outdated   outdatedWait // as probing

	mu     sync.Mutex
	status Status
}

// New returns a worker that applies the events of source. It does nothing until it is run. cfg must be valid.
func New(spec Spec, source Source, cfg Config) *Worker {
	w := newWorker(spec, cfg, applyEvents)
	w.source = source
	w.settings = settingsSQL(spec, w.cfg)
	return w
}

// NewSegments returns a worker for each of a projection's spec.Segments. Several are balanced between processes.
func NewSegments(spec Spec, source Source, cfg Config) []*Worker {
	cfg = cfg.withDefaults() // one retry budget for all
	workers := make([]*Worker, spec.Segments)
	for i := range workers {
		spec.Segment = registry.FirstSegment(spec.Segments) + i
		workers[i] = New(spec, source, cfg)
	}
	if len(workers) > 1 {
		NewMember(spec.Ref, cfg).Add(workers...)
	}
	return workers
}

func newWorker(spec Spec, cfg Config, loop func(*Tenure) error) *Worker {
	cfg = cfg.withDefaults()
	w := &Worker{
		spec: spec, cfg: cfg, owner: service.OwnerName() + spec.OwnerSuffix, loop: loop,
		log: cfg.Logger.With("consumer", spec.Name, "version", spec.Version),
	}
	if spec.Applier == nil || spec.Segments > 1 {
		w.log = w.log.With("segment", spec.Segment)
	}
	w.status = Status{State: Standby, Since: time.Now()}
	return w
}

// Status returns what the worker is doing.
func (w *Worker) Status() Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.status
	s.Hung = w.hung()
	return s
}

// become notes a change of state, with one line in the log.
func (w *Worker) become(state State, reason string) {
	w.mu.Lock()
	old := w.status
	changed := old.State != state
	if changed {
		w.status.Since = time.Now()
	}
	w.status.State, w.status.Reason = state, reason
	w.mu.Unlock()
	if !changed {
		return
	}
	level := slog.LevelInfo
	switch state {
	case Waiting, Retrying:
		level = slog.LevelWarn
	case Stopped:
		level = slog.LevelError
	}
	w.log.Log(context.Background(), level, "consumer "+string(state), "from", string(old.State), "reason", reason)
}

// run owns the consumer whenever it can, until ctx ends or the consumer has stopped.
func (w *Worker) run(ctx context.Context, pool *service.Pool) {
	var pauses backoff.Exponential
	for w.turn(ctx) {
		l, state, why, err := w.take(ctx, pool)
		switch {
		case ctx.Err() != nil && l == nil:
			return
		case outdated(err):
			w.yield(ctx, err)
			continue
		case err != nil:
			w.become(Waiting, err.Error())
			pauses.Sleep(ctx)
			continue
		case l == nil:
			w.become(state, why)
			sleepToTick(ctx, w.standbyPoll())
			continue
		}
		if l.State == string(Stopped) {
			w.log.Info("consumer resumed: it had stopped, and this process tries again", "position", l.applied.Floor())
		}
		w.cfg.Probe(ProbeTaken)
		err = w.tenure(ctx, pool, l, pauses.Reset)
		if why := w.siblingStopped(); why != "" && l.State == string(Stopped) { // this takeover may have erased that record
			err = Stop(errors.New(why))
		}
		var stop *stopError
		switch {
		case errors.As(err, &stop):
			if !w.stop(ctx, l, stop.Error()) {
				continue
			}
			w.leave()
			return
		case ctx.Err() != nil:
			l.release(ctx)
			w.become(Standby, "shut down")
			return
		case errors.Is(err, errLost):
			w.become(Standby, err.Error())
		case errors.Is(err, errMoved):
			l.release(ctx)
			w.become(Standby, "")
		case errors.Is(err, errPaused):
			l.release(ctx)
			w.become(Paused, "")
		case outdated(err):
			w.releaseOutdated(ctx, l)
			w.yield(ctx, err)
		default:
			// The outcome of the last commit may be unknown: only the floor tells, and taking the lease again reads it.
			w.become(Waiting, err.Error())
			w.probing = true
			pauses.Sleep(ctx)
		}
	}
}

// stopError ends the consumer until it is run again.
type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }
func (e *stopError) Unwrap() error { return e.err }

// stop records the reason, also when the worker is asked to end meanwhile. While the database is away it tries on: the
// lease, not renewed any more, lets another process in, which comes to its own verdict. It reports false when
// another had taken over before: what a worker believes that was replaced means nothing, and it stands by.
func (w *Worker) stop(ctx context.Context, l *lease, reason string) bool {
	reason = retry.Text(reason)
	w.become(Stopped, reason)
	var pauses backoff.Exponential
	for {
		bounded, cancel := l.pool.Latency.WithTimeout(context.WithoutCancel(ctx), w.leaseTimeout())
		err := l.Stop(bounded, l.pool.Work, reason)
		cancel()
		switch {
		case err == nil:
			return true
		case errors.Is(err, pgx.ErrNoRows):
			w.become(Standby, errLost.Error())
			return false
		default:
			w.log.Warn("consumer could not record why it stopped", "error", err.Error())
		}
		if !pauses.Sleep(ctx) {
			return true
		}
	}
}

// settingsSQL bounds what a process that stands still can hold, for this transaction only. lock_timeout is shorter
// than statement_timeout, so that waiting for somebody's lock is not taken for a statement that is too slow.
// Handlers get all of Config.Timeout, in or between statements; the advisory lock lets [Worker.evict] act sooner.
func settingsSQL(spec Spec, cfg Config) string {
	lease := cfg.Lease.Milliseconds()
	limit := min(lease+cfg.Timeout.Milliseconds(), math.MaxInt32)
	sql := fmt.Sprintf("SELECT set_config('idle_in_transaction_session_timeout', '%d', true), set_config('statement_timeout', '%d', true), "+
		"set_config('lock_timeout', '%d', true), pg_try_advisory_xact_lock_shared(%d)", limit, limit, max(lease/2, 1), spec.lockKey())
	if spec.Applier.Relaxed() {
		// Only for the tables of views: their plans must not turn into scans when a table was analysed while it was empty,
		// nor be made anew for each batch, which takes longer than running them, nor be compiled because what is off makes
		// them look dear (jit). And a commit that a crash takes back is applied again from the log.
		sql += ", set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true), set_config('synchronous_commit', 'off', true), set_config('plan_cache_mode', 'force_generic_plan', true)"
	}
	return sql
}
