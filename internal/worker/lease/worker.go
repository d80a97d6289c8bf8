package lease

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

var (
	// ErrLost reports that the fence has rejected the worker, which must acquire the lease again.
	ErrLost = errors.New("consumer: another owner has taken over")
	// ErrHandOver ends a lease term so that another process can take the segment. Spec.Run may return it.
	ErrHandOver = errors.New("consumer: handing the segment over to another process")

	errPaused   = errors.New("consumer: paused by an operator")
	errShutdown = errors.New("consumer: shutting down")
)

// StopError ends a worker until it is run again. Use it for errors that waiting cannot fix. An error type that embeds
// StopError has the same effect.
type StopError struct{ Err error }

func (e *StopError) Error() string { return e.Err.Error() }
func (e *StopError) Unwrap() error { return e.Err }
func (e *StopError) stopsWorker()  {}

type stopper interface {
	error
	stopsWorker()
}

// Stop wraps err in a [StopError].
func Stop(err error) error { return &StopError{err} }

// IsStop reports whether err contains a [StopError].
func IsStop(err error) bool {
	_, ok := errors.AsType[stopper](err)
	return ok
}

// EndsTerm reports whether err rules out a retry under the same lease.
func EndsTerm(err error) bool { return IsStop(err) || errors.Is(err, ErrLost) }

// Spec describes the segment that a worker competes for, and the work that it does there.
type Spec struct {
	registry.Ref
	Segment int
	// Partitions is the number of partitions of the source. The default is that of the store.
	Partitions int
	// OwnerSuffix is appended to the owner's name in the lease.
	OwnerSuffix string
	// SplitsBacklogs must be set if the consumer has several segments and may have backlogs; see package parking.
	SplitsBacklogs bool
	// Run does the work of one lease term, and must return when Term.Held ends. After an error the worker backs off and
	// acquires the lease again, unless the error is a [StopError].
	Run func(*Term) error
	// Settles lets a resting worker store what it has put off, before a shutdown ends Term.Held.
	Settles bool
	// StandbyReason, if set, returns why this process must leave the segment to others, or "" if it need not. While there
	// is a reason, the worker stands by and asks again about once a second. A transaction that creates a reason must
	// also fence the segment, so that a current owner stops committing and asks.
	StandbyReason func(ctx context.Context, db pgsql.Conn) (string, error)
	// LazyStandbyReason omits the periodic calls of StandbyReason while another process owns the segment.
	LazyStandbyReason bool
	// StopWithSiblings keeps a consumer stopped when several of its workers run in one process. Taking a lease resumes
	// a stopped consumer, so one worker could undo the stop by another worker of the same [Member]. If StopWithSiblings
	// is set, a worker that has done so stops the consumer again, with the same reason.
	StopWithSiblings bool
	// Hung, if set, describes the worker's handlers that ignore their context and still run. It returns "" for none.
	Hung func() string
	// Obstacle, if set, returns the error that holds up a running term without ending it, and since when. It returns nil
	// if there is none, and must not block. The cause of an unmarked error is [report.BrokerUnreachable].
	Obstacle func() (since time.Time, err error)
	// Source, if set, is reported together with the worker.
	Source ReportedSource
}

// ReportedSource is a source of messages that has its own entry in the report of its process.
type ReportedSource interface{ Report() report.Worker }

// Worker competes for the lease of one segment.
type Worker struct {
	spec   Spec
	cfg    Config
	name   string // shared with the other workers of its member
	owner  string // the name with its suffixes; set by Run
	log    *slog.Logger
	member *Member // nil if the segments are not balanced

	// Used only by the worker's goroutine.
	recovering    bool      // see Term.Recovering
	nextReasonAt  time.Time // when a standby next calls Spec.StandbyReason while another process owns the segment
	outdatedAt    Progress  // the checkpoint that only newer code can pass
	outdatedSince time.Time

	failures, obstacles report.Tracker

	mu     sync.Mutex
	status Status
	folded report.Folded
	// onlyAcquireFailed is set while the failure consists of attempts to get the lease, so that any answer ends it.
	onlyAcquireFailed bool
}

// NewWorker returns a worker that does nothing until it is passed to [Run]. cfg must be valid.
func NewWorker(spec Spec, cfg Config) *Worker {
	cfg = cfg.WithDefaults()
	log := cfg.Logger.With("consumer", spec.Name, "version", spec.Number())
	if spec.IsShadow() {
		log = log.With("shadow", true)
	}
	return &Worker{
		spec: spec, cfg: cfg, name: service.OwnerName(),
		log:    log,
		status: Status{State: Standby, Since: time.Now()},
	}
}

// Logger returns the configured logger with the attributes that identify the worker.
func (w *Worker) Logger() *slog.Logger { return w.log }

// run owns the segment whenever it can, until ctx ends or the worker stops.
func (w *Worker) run(ctx context.Context, pool *service.Pool) {
	pool.Watchdog.Limit(w.cfg.Lease)
	var delay backoff.Exponential
	for w.awaitAssignment(ctx) {
		t, state, reason, err := w.acquire(ctx, pool)
		switch {
		case ctx.Err() != nil && t == nil:
			return
		case IsOutdated(err):
			w.yieldToNewerCode(ctx, err)
			continue
		case err != nil:
			w.failToAcquire(err)
			delay.Sleep(ctx)
			continue
		case t == nil:
			w.SetState(state, reason)
			sleepToTick(ctx, w.standbyPoll())
			continue
		}
		resumed := t.State == string(Stopped)
		if resumed {
			w.log.Info("consumer resumed after it had stopped", "position", t.applied.Floor())
		}
		w.cfg.Probe(ProbeTaken)
		t.resetBackoff = delay.Reset
		err = t.run(ctx)
		if reason := w.siblingStopReason(); reason != "" && resumed { // the takeover may have erased the sibling's record
			err = Stop(errors.New(reason))
		}
		switch stop, stops := errors.AsType[stopper](err); {
		case stops:
			if w.stop(ctx, t, stop) {
				w.leaveMember()
				return
			}
		case ctx.Err() != nil:
			t.release(ctx)
			w.SetState(Standby, "worker ended") // at shutdown, but also when a projection's versions change
			return
		case errors.Is(err, ErrLost):
			w.SetState(Standby, err.Error())
		case errors.Is(err, ErrHandOver):
			t.release(ctx)
			w.SetState(Standby, "")
		case errors.Is(err, errPaused):
			t.release(ctx)
			w.SetState(Paused, "")
		case IsOutdated(err):
			w.releaseOutdated(ctx, t)
			w.yieldToNewerCode(ctx, err)
		default:
			// The last commit may or may not have succeeded. Acquiring the lease again reads the checkpoint.
			w.Fail(Waiting, err)
			w.recovering = true
			delay.Sleep(ctx)
		}
	}
}

func (w *Worker) standbyPoll() time.Duration { return min(w.cfg.Lease/4, time.Second) }

// stop records why the worker has stopped. It tries at least once, and retries until ctx ends. The lease is not renewed
// meanwhile, so another process may take over. stop then reports false, and the worker stands by.
func (w *Worker) stop(ctx context.Context, t *Term, cause error) bool {
	reason := retry.StorableText(cause.Error())
	w.recordFailure(cause)
	w.setState(Stopped, reason, logText(cause, reason))
	var delay backoff.Exponential
	for {
		bounded, cancel := t.uncancellable(ctx)
		err := t.lease.Stop(bounded, t.Pool.Work, reason)
		cancel()
		switch {
		case err == nil:
			return true
		case errors.Is(err, pgx.ErrNoRows):
			w.SetState(Standby, ErrLost.Error())
			return false
		}
		w.log.Warn("consumer could not record why it stopped", "error", err.Error())
		if !delay.Sleep(ctx) {
			return true
		}
	}
}

// A shutdown takes less than two seconds.
const (
	gracePeriod   = time.Second            // for batches in progress
	releasePeriod = 900 * time.Millisecond // for releasing the leases
)

// Run runs workers, and the heartbeats of their members, until ctx ends. It then returns within two seconds, extended
// by the latency of the database. A worker that stops does not end Run.
//
// Run returns the quoted consumer names of the workers that have not ended or have hung handlers. If there are none,
// every commit is decided and no goroutine is left.
func Run(ctx context.Context, pool *service.Pool, workers ...*Worker) (hung []string) {
	var all sync.WaitGroup
	members := map[*Member]bool{}
	ended := make([]chan struct{}, len(workers))
	for i, w := range workers {
		w.owner = w.name + pool.Session + w.spec.OwnerSuffix
		if m := w.member; m != nil && !members[m] {
			members[m] = true
			m.reset(w.name + pool.Session)
			all.Go(func() { m.run(ctx, pool) })
		}
		reporter := pool.Reporter(w.spec.Store)
		defer reporter.Add(w.cfg.Logger, w.report)()
		if source := w.spec.Source; source != nil {
			defer reporter.Add(w.cfg.Logger, source.Report)()
		}
		ended[i] = make(chan struct{})
		all.Go(func() {
			defer close(ended[i])
			w.run(ctx, pool)
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	<-ctx.Done()
	backoff.SleepOrWake(context.Background(), pool.Latency.Extend(gracePeriod), done)
	backoff.SleepOrWake(context.Background(), pool.Latency.Extend(releasePeriod), done)
	for i, w := range workers {
		select {
		case <-ended[i]:
			if w.Status().Hung == "" {
				continue
			}
		default:
		}
		hung = append(hung, strconv.Quote(w.spec.Name))
	}
	if len(hung) == 0 {
		<-done
	}
	return hung
}
