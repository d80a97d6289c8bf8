package schedule

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// orphanAfter is how long nobody has known a job until it is an orphan.
const orphanAfter = 5 * time.Minute

// Runner carries out the firings of its jobs, and decides what is due of all jobs of the store. Any number of processes
// run the same jobs, or some of them. It is made by [NewRunner]. It is safe for concurrent use, but Run only once at a time.
type Runner struct {
	pool     *pgxpool.Pool
	cfg      Config
	owner    string
	jobs     []*worker
	byName   map[string]*worker
	ticks    *timers.Runner
	life     service.Lifecycle
	workPool atomic.Pointer[pgxpool.Pool]    // for firings
	conns    atomic.Pointer[service.Pool]    // of the latest Run
	runCtx   atomic.Pointer[context.Context] // of the Run that is under way

	mu        sync.Mutex
	calendars map[[2]string]calendar // of expression and zone
}

// worker is a job with what runs its firings.
type worker struct {
	checkedJob
	firings *timers.Runner

	mu      sync.Mutex
	tenants map[string]bool // nil: not asked yet, or none; see knows
}

// hasTenant says whether the job is this process's for a tenant.
func (w *worker) hasTenant(tenant string) bool {
	if w.Tenants == nil {
		return tenant == ""
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tenants[tenant]
}

// NewRunner checks the jobs; it touches no database. The error names all faults, each with job, field, value and remedy:
// an expression that cannot be read or never comes, a zone that is not known.
//
// pool is of the store's database. All running components made from it share one bounded set of connections, opened with
// its settings. The runner holds none while a job runs.
func NewRunner(pool *pgxpool.Pool, cfg Config, jobs ...Job) (*Runner, error) {
	errs := []error{cfg.validate()}
	if pool == nil {
		errs = append(errs, errors.New("schedule: pool is nil: pass the pool of the store's database"))
	}
	cfg = cfg.withDefaults()
	r := &Runner{pool: pool, cfg: cfg, owner: service.OwnerName(), byName: map[string]*worker{}, calendars: map[[2]string]calendar{}}
	for _, j := range jobs {
		checked, err := j.check()
		errs = append(errs, err)
		if r.byName[j.Name] != nil {
			errs = append(errs, fmt.Errorf("schedule: job %q: Name: is that of another job too: give each its own", j.Name))
		}
		w := &worker{checkedJob: checked}
		r.jobs, r.byName[j.Name] = append(r.jobs, w), w
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	var err error
	shared := timers.Config{Schema: cfg.Schema, Owner: r.owner, Lease: cfg.Lease, Poll: cfg.Poll, Clock: cfg.Clock, Logger: cfg.Logger}
	tickConfig := shared
	tickConfig.Queue, tickConfig.Retry = tickQueue, retry.Policy{Base: cfg.Poll}
	if r.ticks, err = timers.NewRunner(tickConfig, r.decideDue); err != nil {
		return nil, fmt.Errorf("schedule: %w", err)
	}
	for _, w := range r.jobs {
		firingConfig := shared
		firingConfig.Queue, firingConfig.Group, firingConfig.Batch, firingConfig.Workers, firingConfig.Timeout = firingQueue(w.Name), 1, w.Workers, w.Workers, w.Timeout+cfg.beginTimeout
		firingConfig.Retry = retry.Policy{Base: cfg.Poll} // of faults of the database; what the job fails of has its own
		firingConfig.OnShutdown = func(b *pgx.Batch, released []timers.Timer) { r.queueInterrupted(b, w.Name, released) }
		fire := func(ctx context.Context, due []timers.Timer) error { return r.execute(ctx, w, due[0]) }
		if w.firings, err = timers.NewRunner(firingConfig, fire); err != nil {
			return nil, fmt.Errorf("schedule: %w", err)
		}
	}
	return r, nil
}

// Run registers the jobs and carries out their firings until ctx ends; then it returns within two seconds. The contexts
// of jobs that are at work end a second after ctx: a firing that does not come to its end is given back with its progress, and
// goes on elsewhere at once. A slow database extends these times, and an unavailable one is waited for. The error is nil,
// one of the store that is not there, or names firings whose jobs have not returned.
//
// A job that the store knows with another Cron or Zone has its next slot by the new ones, from now on; of several programs
// that differ, the one that began to run last counts.
func (r *Runner) Run(ctx context.Context) error {
	return r.life.Run(ctx, "schedule: run: the runner", r.pool, r.register, func(pool *service.Pool) error {
		r.runCtx.Store(&ctx)
		r.workPool.Store(pool.Work)
		r.conns.Store(pool)
		defer r.workPool.Store(r.pool) // for jobs that outlive Run
		var wg sync.WaitGroup
		errs := make([]error, len(r.jobs)+1)
		wg.Go(func() { errs[0] = r.ticks.RunShared(ctx, pool) })
		for i, w := range r.jobs {
			wg.Go(func() { errs[i+1] = w.firings.RunShared(ctx, pool) })
		}
		r.maintain(ctx)
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			return fmt.Errorf("schedule: %w", err)
		}
		return nil
	})
}

// register stores the jobs. Every failure is retried, except a missing table, column or grant.
func (r *Runner) register(ctx context.Context, _ *pgxpool.Pool) error {
	err := r.refresh(ctx, true)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, "42703") {
		return fmt.Errorf("schedule: run: the store is not there, too old, or not granted to the role: migrate it, and grant what its grants file lists: %w", err)
	}
	r.cfg.Logger.Warn("schedules cannot be registered; trying again", "error", err.Error())
	return eventstore.ErrBusy
}

// maintain asks for tenants, says that the jobs are known, and removes old firings.
func (r *Runner) maintain(ctx context.Context) {
	var cleaned time.Time
	service.Periodic{
		Every: r.cfg.Refresh, Delayed: true, Logger: r.cfg.Logger,
		Failed: "schedules cannot be looked after; trying again", Recovered: "schedule maintenance recovered",
		Do: func(ctx context.Context) error {
			if err := r.refresh(ctx, false); err != nil || time.Since(cleaned) < time.Hour {
				return err
			}
			cleaned = time.Now()
			return r.deleteOldFirings(ctx)
		},
	}.Run(ctx)
}

// deleteOldFirings removes firings that ended long ago, a few at a time.
func (r *Runner) deleteOldFirings(ctx context.Context) error {
	for ctx.Err() == nil {
		tag, err := r.life.DB(r.pool).Exec(ctx, r.sql(cleanSQL), pgx.QueryExecModeExec, r.cfg.now(), r.cfg.Keep)
		if err != nil || tag.RowsAffected() == 0 {
			return err
		}
	}
	return nil
}

const cleanSQL = `
DELETE FROM {schema}.schedule_firings f USING (
  SELECT job, tenant, slot FROM {schema}.schedule_firings
   WHERE ended_at < coalesce($1::timestamptz, clock_timestamp()) - $2::interval ORDER BY ended_at LIMIT 1000) AS old
 WHERE f.job = old.job AND f.tenant = old.tenant AND f.slot = old.slot`

// cachedCalendar reads what a row says; the last ones are kept.
func (r *Runner) cachedCalendar(expression, zone string) (calendar, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := [2]string{expression, zone}
	if c, ok := r.calendars[k]; ok {
		return c, nil
	}
	c, err := parseCalendar(expression, zone)
	if err != nil {
		return calendar{}, err
	}
	if len(r.calendars) >= 1000 {
		clear(r.calendars)
	}
	r.calendars[k] = c
	return c, nil
}

// Health says how the jobs of this runner are doing, as this process knows it; it touches no database. Not ready is a runner
// that does not run or waits for the database. A job with a run that ignores the end of its context is in state "stuck", in
// its part and in the whole; all others go on, so that it is ready. Whether slots are overdue because nobody runs, [List] says.
func (r *Runner) Health(ctx context.Context) eventstore.Health {
	h := r.ticks.Health(ctx)
	h.Component, h.Parts = "schedules", nil
	for _, w := range r.jobs {
		part := w.firings.Health(ctx)
		part.Component = "job " + w.Name
		if hung := w.firings.Status().Hung; len(hung) > 0 {
			part.State, part.Since = "stuck", hung[0].Since
			if h.State == string(timers.Running) {
				h.State, h.Since, h.Reason = part.State, part.Since, part.Component+": "+part.Reason
			}
		} else if !part.Ready && h.Ready {
			h.Ready, h.State, h.Since, h.Reason = false, part.State, part.Since, part.Component+": "+part.Reason
		}
		h.Parts = append(h.Parts, part)
	}
	return h
}
