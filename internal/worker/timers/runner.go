package timers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// At shutdown, calls get shutdownGrace to finish, and cancelWait to return after their contexts end. With
	// releaseTimeout, the total stays below two seconds. The database's latency extends all three.
	shutdownGrace  = time.Second
	cancelWait     = 400 * time.Millisecond
	releaseTimeout = 400 * time.Millisecond

	releaseTimeoutWithClock = 10 * time.Second
)

// Handler handles due timers. It must finish them in one transaction with their effects; see [LockOwned] and [Finish].
// ctx ends after Config.Timeout, or one second after shutdown begins. If the handler returns nil without finishing a
// timer, the timer fires again when its lease expires. A panic counts as an error.
type Handler func(ctx context.Context, due []Timer) error

// Runner claims the timers of one queue and passes them to a handler when they are due. It is safe for concurrent use,
// but only one Run may be active at a time.
type Runner struct {
	cfg             Config
	handle          Handler
	log             *slog.Logger
	guard           service.Guard[*call]
	failures, hangs report.Tracker

	wakeClaim    chan struct{} // there may be timers to claim
	wakeDispatch chan struct{} // the heap or the set of calls has changed
	hasRoom      chan struct{} // claimLimit may have become positive

	leaseLock chan struct{} // a lock: held while leases are renewed or released

	mu       sync.Mutex
	session  *session
	held     entryHeap
	calls    map[*call]struct{}
	tracked  int // timers in held and in calls, except lost and released ones
	status   Status
	logLimit logLimiter

	failedAt time.Time // when a statement of the runner last failed
}

// session holds the connections and contexts of one Run. A handler call that outlives Run keeps its session.
type session struct {
	claims, leases DB
	latency        *pgsql.Latency  // extends all timeouts; may be nil
	ctx            context.Context // passed to Run
	workCtx        context.Context // for calls and statements; ends shutdownGrace after ctx
}

// NewRunner validates cfg and returns a Runner. It does not access the database.
func NewRunner(cfg Config, handle Handler) (*Runner, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("timers: new runner: %w", err)
	}
	cfg = cfg.withDefaults()
	return &Runner{
		cfg: cfg, handle: handle, log: cfg.Logger.With("queue", cfg.Queue), calls: map[*call]struct{}{},
		wakeClaim: make(chan struct{}, 1), wakeDispatch: make(chan struct{}, 1), hasRoom: make(chan struct{}, 1),
		leaseLock: make(chan struct{}, 1), guard: service.Guard[*call]{Linger: min(hangGrace, cfg.Timeout)},
		status: Status{State: Stopped, Reason: "call Run"},
	}, nil
}

// Wake makes the runner look for due timers at once. Call it after committing a timer that is due within Config.Poll.
// It never blocks, and repeated calls coalesce. Without it, a timer is late by at most Config.Poll.
func (r *Runner) Wake() { backoff.Wake(r.wakeClaim) }

// NeedsWake reports whether a new timer that is due after d could be late without [Runner.Wake]. With Config.Clock any
// timer could, because that clock may jump.
func (r *Runner) NeedsWake(d time.Duration) bool {
	return r.cfg.Clock != nil || d <= r.cfg.Poll+r.cfg.Ahead
}

// Run claims and handles timers on the pool db until ctx ends. It waits out database outages.
//
// Shutdown takes at most two seconds: calls get one second before their contexts end, and unfinished timers are
// released. The error names the timers of calls that have not returned by then.
func (r *Runner) Run(ctx context.Context, db DB) error { return r.runOn(ctx, db, db, nil) }

// RunShared is [Runner.Run] on the reserved connections of pool.
func (r *Runner) RunShared(ctx context.Context, pool *service.Pool) error {
	defer pool.Reporter(r.cfg.Schema).Add(r.cfg.Logger, r.report)()
	pool.Watchdog.Limit(r.cfg.Lease)
	return r.runOn(ctx, pool.Background, pool.Leases, pool.Latency)
}

func (r *Runner) runOn(ctx context.Context, claims, leases DB, latency *pgsql.Latency) error {
	workCtx, cancelWork := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelWork()
	s := &session{claims, leases, latency, ctx, workCtx}
	r.mu.Lock()
	r.session = s
	r.status.setState(Running, "")
	r.mu.Unlock()
	var wg sync.WaitGroup
	wg.Go(func() { r.claimLoop(ctx, s) })
	wg.Go(func() { r.dispatchLoop(ctx) })
	wg.Go(func() { r.renewLoop(ctx, s) })
	<-ctx.Done()
	graceEnd := time.Now().Add(latency.Extend(shutdownGrace))
	graceTimer := time.AfterFunc(time.Until(graceEnd), cancelWork)
	defer graceTimer.Stop()
	wg.Wait() // a claim in progress ends with workCtx at the latest
	r.release(s, r.takeHeld(), nil)
	r.waitForCalls(time.Until(graceEnd))
	cancelWork()
	r.waitForCalls(latency.Extend(cancelWait))
	return r.shutDown(s)
}

func (r *Runner) waitForCalls(timeout time.Duration) {
	for end := time.Now().Add(timeout); r.Status().Handling > 0 && time.Now().Before(end); {
		backoff.SleepOrWake(context.Background(), time.Until(end), r.wakeDispatch)
	}
}

// shutDown releases the remaining timers. That includes the timers of hung calls, which can then no longer finish them.
func (r *Runner) shutDown(s *session) error {
	left := r.takeHeld()
	r.mu.Lock()
	var hanging []string
	var hung []Timer
	for c := range r.calls {
		hanging = append(hanging, c.names()...)
		hung = append(hung, timersOf(c.entries)...)
		c.abandoned = true
	}
	r.tracked = 0
	r.status.setState(Stopped, "call Run")
	r.mu.Unlock()
	r.release(s, left, hung)
	if len(hanging) > 0 {
		return fmt.Errorf("timers: run: the handlers of %s did not return in time", formatNames(hanging))
	}
	return nil
}

// takeHeld empties the heap and returns the timers that the runner still owns.
func (r *Runner) takeHeld() []Timer {
	r.mu.Lock()
	defer r.mu.Unlock()
	var list []Timer
	for _, e := range r.held {
		if !e.lost {
			list = append(list, e.Timer)
			r.tracked--
		}
	}
	r.held = nil
	return list
}

// release returns timers to the queue at shutdown: those without a call, and those whose calls still run.
func (r *Runner) release(s *session, idle, hung []Timer) {
	all := slices.Concat(idle, hung)
	if len(all) == 0 {
		return
	}
	timeout := releaseTimeout
	if r.cfg.Clock != nil { // a test clock may be frozen, and then the leases never expire
		timeout = releaseTimeoutWithClock
	}
	ctx, cancel := s.latency.WithTimeout(context.WithoutCancel(s.workCtx), timeout)
	defer cancel()
	b := &pgx.Batch{}
	b.Queue(forceIndexSQL)
	if r.cfg.OnShutdown != nil {
		r.cfg.OnShutdown(b, idle)
	}
	Release(b, r.cfg.Schema, all)
	if err := r.sendBetweenRenewals(ctx, s.leases, b); err != nil {
		r.log.Warn("releasing timers failed; their leases will expire", "timers", len(all), "error", err.Error())
	}
}

// ExpiredInOutage reports whether this runner could not use the database during the lease that ended before it claimed t.
// The previous owner may then have been alive, and unable to renew it.
func (r *Runner) ExpiredInOutage(t Timer) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.failedAt.IsZero() && time.Since(r.failedAt) <= t.ClaimedAt.Sub(t.Visible)+r.cfg.Lease
}

// now returns the time of Config.Clock, or else of the process, which is used only to measure durations.
func (r *Runner) now() time.Time {
	if r.cfg.Clock != nil {
		return r.cfg.Clock()
	}
	return time.Now()
}

// sqlNow returns the time to pass to statements. Nil selects the database's clock.
func (r *Runner) sqlNow() *time.Time {
	if r.cfg.Clock == nil {
		return nil
	}
	return new(r.cfg.Clock())
}

// recordDBError puts the runner into the Waiting state after one of its statements failed.
func (r *Runner) recordDBError(s *session, err error) {
	if s.workCtx.Err() != nil {
		return
	}
	r.mu.Lock()
	r.failedAt = time.Now()
	r.failures.Fail(err, report.Other)
	changed := r.status.setState(Waiting, err.Error())
	r.mu.Unlock()
	if changed {
		r.log.Warn("timers are waiting for the database", "reason", err.Error())
	}
}
