package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/limits"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Task is the application's own work, such as a server or an import. It must return when ctx ends.
type Task = func(ctx context.Context) error

// Run starts the workers of the App's roles, and then the tasks. It runs until ctx ends, a task or worker fails, or the
// last task returns. It fails at once on a wiring mistake, a missing migration or an unreachable database. It waits out
// later outages. After a restore, the tasks and readiness wait until its erasures are repeated.
//
// Shutdown is ordered. Readiness fails and the tasks stop first, so the requests that [Serve] drains can still send
// commands and wait for views. Inboxes, scheduled jobs, sagas, queued commands, projections and the relay follow,
// each within two seconds. Unprocessed events wait for the next process; call [App.WaitIdle] in a task to finish them.
//
// Run closes the App, and returns nil after a clean shutdown. A task's error is always returned, even if it only
// reports the end of ctx, so an interrupted import does not look complete.
func (a *App) Run(ctx context.Context, tasks ...Task) error {
	return a.run(ctx, a.opened.Load() != nil, tasks...)
}

// run is Run. With recheck, it repeats the start-up checks whose result may have changed since the App was opened.
func (a *App) run(ctx context.Context, recheck bool, tasks ...Task) error {
	if err := checkTasks(tasks); err != nil {
		return err
	}
	caller := ctx
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan struct{})
	defer close(done)
	if !a.claimRun(func() { stop(); <-done }) {
		return errors.New("daybook: Run was already called: create a new App for each run")
	}
	defer a.release()
	r, err := a.open(ctx)
	if err == nil && recheck {
		err = preflight.ExplainDenied(a.checkImports(ctx))
	}
	if err != nil {
		if len(tasks) == 0 && errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	}

	s := supervisor{shutDown: stop}
	env := instrument.Env{Hooks: a.hooks, Roles: a.roleNames()}
	if r.pool != nil {
		env.Pool = r.pool
	}
	reportCtx := instrument.WithEnv(ctx, env) // so that the process has one report
	s.start(reportCtx, r.store.Run)
	if a.cfg.cluster != nil {
		a.startWatch(ctx, &s)
	}
	a.startTelemetry(ctx, &s, r)
	s.start(ctx, func(ctx context.Context) error { return a.checks.Watch(ctx, r.target(a.pool), r.pool) })
	if r.pool != nil {
		workerCtx := limits.WithHost(service.WithPool(ctx, r.pool), a.limitHost())
		s.start(workerCtx, func(ctx context.Context) error { return letteradmin.Run(ctx, r.letters) })
		s.start(reportCtx, func(ctx context.Context) error {
			return inner.Of(a.Erasures()).Run(ctx, r.pool.Background, a.cfg.Logger)
		})
		if a.inboxGuard != nil && len(a.wiring.InboxConfigs) > 0 {
			s.start(reportCtx, a.inboxGuard.Purge)
		}
		if tags := a.wiring.Tags(r.pool.Background, a.cfg.Schema); tags.Declares() {
			s.start(workerCtx, func(ctx context.Context) error { return tags.TagHistory(ctx, r.pool.Background, a.cfg.Logger) })
		}
		for _, c := range slices.Backward(r.components) {
			s.start(workerCtx, c.Run)
		}
	}
	r.started = time.Now()
	if err := a.awaitRestore(ctx, r); err != nil && len(tasks) > 0 {
		return errors.Join(err, s.stop())
	}
	return a.supervise(ctx, caller, &s, &a.cfg, tasks)
}

// awaitRestore delays the tasks and readiness until the workers have repeated the erasures of a restore.
func (a *App) awaitRestore(ctx context.Context, r *runtime) error {
	defer a.restoring.Store(false)
	return versions.AwaitRestoredErasures(ctx, a.healthDB(r), a.cfg.Schema, versions.Completed, func() {
		a.restoring.Store(true)
		a.cfg.Logger.Warn("daybook: the App serves nothing until the workers have repeated the erasures of a restore",
			"remedy", "see `daybook erasure list`; to serve the erased data meanwhile, run `daybook epoch accept-loss`")
	})
}

// checkImports repeats the check of [App.Open] if history may have been imported since.
func (a *App) checkImports(ctx context.Context) error {
	pool, _, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer pool.Close()
	return a.checks.Rerun(ctx, pool)
}

// limitHost tells the App's dispatcher with which others it shares its limits, and where to report those that cannot hold.
func (a *App) limitHost() limits.Host {
	host := limits.Host{Shard: a.cfg.shard, Report: func(f Finding) {
		found := []Finding{f}
		finding.Accept(found, a.cfg.Accept)
		finding.Log(a.cfg.Logger, found[0])
	}}
	if group := a.cfg.limits; group != nil {
		if _, db := group.Directory(); db != nil { // Shards.Run has found it before it runs an App
			host.Group = group
		}
	}
	return host
}

func (a *App) roleNames() (names []string) {
	for _, role := range a.cfg.Roles {
		names = append(names, string(role))
	}
	return names
}

// lifecycle is the state of the Run method of an App or Shards. The zero value is starting.
type lifecycle struct {
	phase atomic.Pointer[phase]
	stop  atomic.Pointer[func()] // ends Run and waits for it; nil unless Run was called

	restoring atomic.Bool // see [App.awaitRestore]
}

func (l *lifecycle) currentPhase() phase { return *cmp.Or(l.phase.Load(), new(starting)) }
func (l *lifecycle) setPhase(p phase)    { l.phase.Store(&p) }
func (l *lifecycle) runCalled() bool     { return l.stop.Load() != nil }

// claimRun saves stop for Close. It returns false if Run was already called.
func (l *lifecycle) claimRun(stop func()) bool { return l.stop.CompareAndSwap(nil, &stop) }

func (l *lifecycle) stopRun() {
	if stop := l.stop.Load(); stop != nil {
		(*stop)()
	}
}

// supervise runs the tasks until ctx ends, and then stops them and the loops of s. caller is the context passed to Run.
func (l *lifecycle) supervise(ctx, caller context.Context, s *supervisor, cfg *Config, tasks []Task) error {
	l.setPhase(running)
	taskCtx, stopTasks := context.WithCancelCause(context.WithoutCancel(ctx))
	if len(tasks) > 0 {
		s.start(ctx, func(context.Context) error { return runTasks(taskCtx, tasks) })
	}
	<-ctx.Done()
	l.setPhase(stopping)
	stopTasks(cfg.stopCause(caller))
	return s.stop()
}

func checkTasks(tasks []Task) error {
	if i := slices.IndexFunc(tasks, func(t Task) bool { return t == nil }); i >= 0 {
		return fmt.Errorf("daybook: run: task %d is nil: pass a function", i+1)
	}
	return nil
}

// runTasks waits for all tasks. The first failure stops the others.
func runTasks(ctx context.Context, tasks []Task) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, task := range tasks {
		group.Go(func() error { return task(ctx) })
	}
	return group.Wait()
}

// supervisor runs loops and stops them one at a time, the last one started first.
type supervisor struct {
	shutDown func() // called when any loop returns
	stops    []func() error
}

func (s *supervisor) start(ctx context.Context, loop Task) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error, 1)
	go func() {
		defer s.shutDown()
		result <- loop(ctx)
	}()
	s.stops = append(s.stops, func() error { cancel(); return <-result })
}

func (s *supervisor) stop() error {
	var errs []error
	for _, stop := range slices.Backward(s.stops) {
		errs = append(errs, stop())
	}
	return errors.Join(errs...)
}
