package timers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// shutdownGrace is how long calls may go on after the runner was asked to end; then their contexts end. With releaseTimeout and
	// cancelWait it stays below two seconds. All three are extended by the latency of the database.
	shutdownGrace  = time.Second
	cancelWait     = 400 * time.Millisecond
	releaseTimeout = 400 * time.Millisecond

	releaseTimeoutWithClock = 10 * time.Second
)

// Handler handles timers that are due. It finishes them, all in one transaction with their effects; see [Held] and
// [Finish]. ctx ends when the call has taken Config.Timeout, and a second after the runner was asked to end. Timers whose
// handler returns nil without having finished them come again when their leases pass. A panic is an error.
type Handler func(ctx context.Context, due []Timer) error

// Runner claims the timers of one queue and hands them to a handler when they are due. It is made by [NewRunner]. It is
// safe for concurrent use, but Run only once at a time.
type Runner struct {
	cfg     Config
	handle  Handler
	log     *slog.Logger
	guard   service.Guard[*call]
	running atomic.Bool

	wakeClaim    chan struct{} // there may be something to claim
	wakeDispatch chan struct{} // there may be something to hand out
	hasRoom      chan struct{} // there may be room for more

	leaseLock chan struct{} // a lock: held while leases are renewed or released

	mu       sync.Mutex
	session  *session
	held     entryHeap
	calls    map[*call]struct{}
	tracked  int // in the hands of this process: held, and in calls that have not been given up
	status   Status
	logLimit logLimiter

	failedAt time.Time // of the runner's last statement that failed
}

// session is what Run was called with. A call of the handler that outlives it keeps it.
type session struct {
	claims, leases DB
	latency        *pgsql.Latency  // extends all timeouts; may be nil
	ctx            context.Context // of Run
	workCtx        context.Context // of calls and of statements; ends after that of Run
}

// NewRunner checks the configuration; it touches no database.
func NewRunner(cfg Config, handle Handler) (*Runner, error) {
	err := cfg.Validate()
	if handle == nil {
		err = errors.Join(err, errors.New("the handler is nil"))
	}
	if err != nil {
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

// Wake makes the runner look for due timers at once. Call it after a transaction that has set a timer that is due sooner
// than Config.Poll from now. It never blocks; many wake-ups are as good as one. Nothing depends on it: Config.Poll bounds
// how late a timer is.
func (r *Runner) Wake() { notify(r.wakeClaim) }

// NeedsWake reports whether a new timer that is due after d could be late without [Runner.Wake]. With Config.Clock any
// timer could, because that clock may jump.
func (r *Runner) NeedsWake(d time.Duration) bool {
	return r.cfg.Clock != nil || d <= r.cfg.Poll+r.cfg.Ahead
}

// Run claims and handles timers until ctx ends, and then returns within two seconds: calls have one second to end, then
// their contexts end; timers that are held are given back. A database that is away is waited for. The error is nil or a
// [*ShutdownError]. db is a pool.
func (r *Runner) Run(ctx context.Context, db DB) error { return r.runOn(ctx, db, db, nil) }

// RunShared is [Runner.Run] on the reserved connections of pool.
func (r *Runner) RunShared(ctx context.Context, pool *service.Pool) error {
	return r.runOn(ctx, pool.Background, pool.Leases, pool.Latency)
}

func (r *Runner) runOn(ctx context.Context, claims, leases DB, latency *pgsql.Latency) error {
	if !r.running.CompareAndSwap(false, true) {
		return errors.New("timers: run: the runner runs already: make another, or call Run once")
	}
	defer r.running.Store(false)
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
	wg.Wait() // a claim that is under way ends with work at the latest
	r.release(s, r.takeHeld(), nil)
	r.waitForCalls(time.Until(graceEnd))
	cancelWork()
	r.waitForCalls(latency.Extend(cancelWait))
	return r.shutDown(s)
}

// waitForCalls waits until no call is running, for at most timeout.
func (r *Runner) waitForCalls(timeout time.Duration) {
	for end := time.Now().Add(timeout); r.Status().Handling > 0 && time.Now().Before(end); {
		backoff.SleepOrWake(context.Background(), time.Until(end), r.wakeDispatch)
	}
}

// shutDown gives back what is left, also what calls have that do not return: they cannot finish it any more.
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
		return &ShutdownError{Timers: hanging}
	}
	return nil
}

// takeHeld empties what waits in memory.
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
	if r.cfg.Clock != nil { // it may stand still, and then the leases never expire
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

// now is the clock that is asked. The process's own is used for differences only.
func (r *Runner) now() time.Time {
	if r.cfg.Clock != nil {
		return r.cfg.Clock()
	}
	return time.Now()
}

// sqlNow is what statements are given for it.
func (r *Runner) sqlNow() *time.Time {
	if r.cfg.Clock == nil {
		return nil
	}
	now := r.cfg.Clock()
	return &now
}

// recordDBError notes that the database did not answer, or refused.
func (r *Runner) recordDBError(s *session, err error) {
	if s.workCtx.Err() != nil {
		return
	}
	r.mu.Lock()
	r.failedAt = time.Now()
	changed := r.status.setState(Waiting, err.Error())
	r.mu.Unlock()
	if changed {
		r.log.Warn("timers wait for the database", "reason", err.Error())
	}
}

// notify leaves a word for whoever waits.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
