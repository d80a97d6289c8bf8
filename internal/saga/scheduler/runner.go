package scheduler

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
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/headroom"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/schedule"
)

// Runner runs the firings of its jobs. It also creates the due firings of all jobs in the store, including those that
// only other processes define. Any number of processes may run all or some of the jobs. With a healthy database, a
// firing starts within a few milliseconds of its slot.
//
// A Runner is safe for concurrent use, but only one Run may be active at a time.
type Runner struct {
	pool     *pgxpool.Pool
	cfg      Config
	owner    string
	jobs     []*worker
	byName   map[string]*worker
	ticks    *timers.Runner
	life     service.Lifecycle
	workPool atomic.Pointer[pgxpool.Pool]    // for firings
	conns    atomic.Pointer[service.Pool]    // the connections of the latest Run
	runCtx   atomic.Pointer[context.Context] // the context of the latest Run

	refreshing sync.Mutex // so that Job.Tenants is not called concurrently

	mu        sync.Mutex
	calendars map[[2]string]calendar // cached by expression and zone
}

// worker holds a job, the timer runner for its firings, and its current tenants.
type worker struct {
	checkedJob
	firings *timers.Runner
	window  headroom.Window

	// Runner.refreshing guards these fields. Its holder is the only writer of tenants, and may read that without mu.
	defined map[string]bool // the tenants whose schedules this process has registered
	absent  int             // how many results of Job.Tenants the store does not serve

	mu      sync.Mutex
	tenants map[string]bool // the last result of Job.Tenants, or the store's tenants
}

// hasTenant reports whether this process defines the job for tenant.
func (w *worker) hasTenant(tenant string) bool {
	if w.Tenants == nil && !w.EveryTenant {
		return tenant == ""
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tenants[tenant]
}

// NewRunner validates cfg and jobs and returns a Runner. It does not access the database. The error lists every
// problem, such as an invalid cron expression or an unknown zone, with its job, field, value and remedy.
//
// pool must connect to the store's database. All running components created from it share one bounded set of
// connections, opened with its settings. The runner holds no connection while a job runs.
func NewRunner(pool *pgxpool.Pool, cfg Config, jobs ...schedule.Job) (*Runner, error) {
	errs := []error{cfg.validate()}
	cfg = cfg.withDefaults()
	r := &Runner{pool: pool, cfg: cfg, owner: service.OwnerName(), byName: map[string]*worker{}, calendars: map[[2]string]calendar{}}
	for _, j := range jobs {
		checked, err := checkJob(j)
		errs = append(errs, err)
		if r.byName[j.Name] != nil {
			errs = append(errs, fmt.Errorf("schedule: job %q: Name: is used by another job: give each job a unique name", j.Name))
		}
		w := &worker{checkedJob: checked}
		if j.Workers == 0 {
			w.window.Workers, w.window.Max = defaultWorkers, maxDefaultFirings-defaultWorkers
		}
		r.jobs, r.byName[j.Name] = append(r.jobs, w), w
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	var err error
	tickConfig := timers.Config{
		Schema: cfg.Schema, Queue: jobtimer.TickQueue, Owner: r.owner, Lease: cfg.Lease, Poll: cfg.Poll, Clock: cfg.Clock, Logger: cfg.Logger,
		Retry:      retry.Policy{Base: min(cfg.Poll, time.Minute)}, // for database errors; job errors use the job's policy
		ActiveOnly: true,                                           // a draining tenant finishes its firings, and gets no new ones
	}
	if r.ticks, err = timers.NewRunner(tickConfig, r.decideDue); err != nil {
		return nil, fmt.Errorf("schedule: %w", err)
	}
	for _, w := range r.jobs {
		firingConfig := tickConfig
		firingConfig.Queue, firingConfig.Timeout, firingConfig.ActiveOnly = jobtimer.FiringQueue(w.Name), w.Timeout+cfg.beginTimeout, false
		firingConfig.Group, firingConfig.Batch, firingConfig.Workers = 1, w.Workers, w.Workers
		firingConfig.Window = &w.window
		firingConfig.OnShutdown = func(b *pgx.Batch, released []timers.Timer) { r.queueInterrupted(b, w.Name, released) }
		fire := func(ctx context.Context, due []timers.Timer) error { return r.execute(ctx, w, due[0]) }
		if w.firings, err = timers.NewRunner(firingConfig, fire); err != nil {
			return nil, fmt.Errorf("schedule: %w", err)
		}
	}
	return r, nil
}

// Run registers the jobs and runs their firings until ctx ends. It waits out database outages.
//
// If processes define a job differently, as during a rolling deployment, the last one to start wins. A changed Cron or
// Zone applies from that moment. Slots that were already due keep their times, and the new policies apply to them.
//
// Shutdown takes at most two seconds, or longer if the database is slow. The contexts of running jobs end one second
// after ctx. Unfinished firings are released with their progress, and another process resumes them at once.
//
// Run returns an error if the store is not migrated or not accessible to the role, or if jobs did not return at
// shutdown.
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
	if err == nil || ctx.Err() != nil || errors.Is(err, errNoTenants) {
		return err
	}
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.UndefinedColumn) {
		return fmt.Errorf("schedule: run: the store is missing, outdated or not accessible to the role: migrate it, and grant the privileges in its grants file: %w", err)
	}
	r.cfg.Logger.Warn("registering schedules failed; retrying", "error", err.Error())
	return eventstore.ErrBusy
}

// maintain refreshes the schedules periodically and deletes old firings hourly, until ctx ends.
func (r *Runner) maintain(ctx context.Context) {
	var cleaned time.Time
	service.Periodic{
		Every: r.cfg.Refresh, Delayed: true, Logger: r.cfg.Logger, Reporter: r.conns.Load().Reporter(r.cfg.Schema), Name: "schedules",
		Failed: "schedule maintenance failed; retrying", Recovered: "schedule maintenance recovered",
		Do: func(ctx context.Context) error {
			if err := r.refresh(ctx, false); err != nil || time.Since(cleaned) < time.Hour {
				return err
			}
			cleaned = time.Now()
			return r.deleteOldFirings(ctx)
		},
	}.Run(ctx)
}

// deleteOldFirings deletes, in batches, the firings that ended more than Config.Keep ago.
func (r *Runner) deleteOldFirings(ctx context.Context) error {
	for ctx.Err() == nil {
		tag, err := pgsql.Maintenance(r.life.DB(r.pool)).Exec(ctx, r.sql(deleteOldSQL), pgx.QueryExecModeExec, r.cfg.now(), r.cfg.Keep)
		if err != nil || tag.RowsAffected() == 0 {
			return err
		}
	}
	return nil
}

const deleteOldSQL = `
DELETE FROM {schema}.schedule_firings f USING (
  SELECT job, tenant, slot FROM {schema}.schedule_firings
   WHERE ended_at < coalesce($1::timestamptz, clock_timestamp()) - $2::interval ORDER BY ended_at LIMIT 1000) AS old
 WHERE f.job = old.job AND f.tenant = old.tenant AND f.slot = old.slot`

// cachedCalendar is parseCalendar with a bounded cache.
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

// Health reports the health of the runner, with one part per job. It does not access the database. The runner is not
// ready while it is stopped or waits for the database. If a job ignores cancellation, its part and the whole have the
// state "stuck", but the runner stays ready because other jobs continue. Use [schedule.List] to find overdue slots.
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
