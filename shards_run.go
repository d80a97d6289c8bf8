package daybook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/carrier"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// probeGrace is how long a readiness probe waits for the other shards once one is ready. Probes often time out after a
// second.
const probeGrace = 500 * time.Millisecond

// Run is [App.Run] for all shards. The tasks run once, and stop before the workers of any shard. A process with
// workers also carries out the stored moves of tenants, two at a time; see [Shards.Move].
//
// A shard that cannot start is logged, shown by [Shards.Health] and tried again, while the others run. The tasks wait
// up to five seconds for it. Run fails at once on a wiring mistake, on a pool that leads to another shard's database,
// or if no shard can start.
func (s *Shards) Run(ctx context.Context, tasks ...Task) error {
	if err := checkTasks(tasks); err != nil {
		return err
	}
	caller := ctx
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan struct{})
	defer close(done)
	if !s.claimRun(func() { stop(); <-done }) {
		return errors.New("daybook: Run was already called: create new Shards for each run")
	}
	defer s.release()
	if err := s.checkWiring(); err != nil {
		return err
	}
	loops, tried := supervisor{shutDown: stop}, make(chan error, len(s.apps))
	loops.start(ctx, func(ctx context.Context) error {
		return s.cluster.Each(func(shard string) error {
			defer stop()
			return s.runShard(ctx, shard, tried)
		})
	})
	var failures []error
	timeout, cancel := context.WithTimeout(ctx, placement.Timeout+time.Second)
	defer cancel()
	for range s.apps {
		select {
		case err := <-tried:
			if err != nil {
				failures = append(failures, err)
			}
		case <-timeout.Done():
		}
	}
	if len(failures) == len(s.apps) {
		return errors.Join(append(failures, loops.stop())...)
	} else if ctx.Err() == nil {
		if s.cfg.hasWorkers() {
			loops.start(ctx, s.runMoves)
		}
		return s.supervise(ctx, caller, &loops, &s.cfg, tasks)
	} else if err := loops.stop(); err != nil || len(tasks) == 0 {
		return err
	}
	return ctx.Err()
}

// runShard runs the App of a shard as soon as it can start. It sends the result of the first attempt to tried, unless
// that attempt ends Run.
func (s *Shards) runShard(ctx context.Context, shard string, tried chan<- error) error {
	app, retry := s.apps[shard], backoff.Exponential{Min: 100 * time.Millisecond, Max: 5 * time.Second}
	s.notStarted.Store(shard, errors.New("its start waits for the database"))
	for last := ""; ; {
		err := s.cluster.Verify(ctx, shard)
		if err == nil {
			if app.opened.Load() == nil {
				_, err = app.open(ctx)
			} else {
				err = preflight.ExplainDenied(app.checkImports(ctx))
			}
			err = placement.Blame(shard, pgsql.MarkOutage(err))
		} else if last == "" && ctx.Err() == nil && !pgsql.IsOutage(err) && !errors.Is(err, placement.ErrNotJoined) {
			return preflight.ExplainDenied(err)
		}
		if ctx.Err() != nil {
			return nil
		} else if err == nil {
			s.notStarted.Delete(shard)
			// An App's tasks begin once its workers have started.
			return placement.Blame(shard, app.run(ctx, false, func(ctx context.Context) error {
				if last == "" {
					tried <- nil
				} else {
					app.cfg.Logger.Info("the shard has started")
				}
				<-ctx.Done()
				return nil
			}))
		}
		if s.notStarted.Store(shard, err); last == "" {
			tried <- err
		}
		if err.Error() != last {
			app.cfg.Logger.Error("the shard cannot start; retrying", "error", err)
		}
		if last = err.Error(); !retry.Sleep(ctx) {
			return nil
		}
	}
}

// WaitIdle is [App.WaitIdle] for all shards. It may miss work that one shard passes to another meanwhile.
func (s *Shards) WaitIdle(ctx context.Context) error {
	if err := s.checkWiring(); err != nil {
		return err
	}
	return s.cluster.Each(func(shard string) error { return placement.Blame(shard, s.apps[shard].WaitIdle(ctx)) })
}

// Health returns the status of all shards, with the [App.Health] of each as a part. State is "degraded" if a shard is
// not running, or if the directory lists a shard that this process lacks. Ready is as for [Shards.Readiness].
func (s *Shards) Health(ctx context.Context) eventstore.Health {
	missing := make(chan []string, 1)
	go func() {
		names, _ := s.cluster.Missing(ctx) // a part shows the directory's outage
		missing <- names
	}()
	h := s.health(ctx, (*App).Health, placement.Timeout)
	if h.State != string(running) {
		return h
	} else if names := <-missing; len(names) > 0 {
		h.State, h.Reason = "degraded", fmt.Sprintf("the tenants of shards %q are not served: pass their pools to NewShards", names)
	}
	return h
}

// Liveness is [App.Liveness] for all shards.
func (s *Shards) Liveness() http.Handler { return s.liveness() }

// Readiness is [App.Readiness] for all shards. It answers 200 while any shard is ready, so that one shard's outage does
// not take every process out of service. Before its first 200, every shard whose store works must be ready, so that a
// deployment waits for rebuilds.
func (s *Shards) Readiness() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		writeProbe(w, s.health(r.Context(), (*App).componentHealth, probeGrace))
	})
}

// health checks all shards at once. When one is ready, it waits no longer than grace for the others.
func (s *Shards) health(ctx context.Context, check func(*App, context.Context) eventstore.Health, grace time.Duration) eventstore.Health {
	h := eventstore.Health{Component: "shards", State: string(s.currentPhase())}
	if s.currentPhase() != running {
		if h.State != string(starting) || !s.runCalled() {
			h.Reason = "Shards.Run is not active"
		}
		return h
	}
	ctx, cancel := context.WithTimeout(ctx, placement.Timeout)
	defer cancel()
	parts := make(chan eventstore.Health, len(s.apps))
	_ = s.cluster.Each(func(shard string) error {
		part := check(s.apps[shard], ctx)
		if err, failed := s.notStarted.Load(shard); failed {
			part.State, part.Reason = "unavailable", err.(error).Error()
		} else if part.Ready {
			time.AfterFunc(grace, cancel)
		}
		part.Component = "shard " + shard
		parts <- part
		return nil
	})
	held := false
	for range s.apps {
		part := <-parts
		h.Parts, h.Ready = append(h.Parts, part), h.Ready || part.Ready
		held = held || !part.Ready && len(part.Parts) > 0 && part.Parts[0].Ready // the first part is the store
	}
	slices.SortFunc(h.Parts, func(a, b eventstore.Health) int { return strings.Compare(a.Component, b.Component) })
	if h.Ready = h.Ready && (!held || s.wasReady.Load()); h.Ready {
		s.wasReady.Store(true)
	}
	for _, part := range h.Parts {
		if part.State == overview.StateCritical && h.State != part.State {
			h.State = part.State
			h.Reason = part.Component + ": " + part.Reason
			h.Since = part.Since
		} else if part.Reason != "" && h.Reason == "" {
			h.State, h.Reason, h.Since = "degraded", part.Component+": "+part.Reason, part.Since
		} else if part.State == string(starting) && h.Reason == "" {
			h.State = part.State
		}
	}
	if !h.Ready && h.Reason != "" {
		h.State = "unavailable"
	}
	return h
}

// runMoves runs until ctx ends, and then hands its moves over to other processes.
func (s *Shards) runMoves(ctx context.Context) error {
	ctx = WithTenant(ctx, "")
	var pauses sync.WaitGroup
	defer pauses.Wait()
	for _, shard := range s.cluster.Names() {
		pauses.Go(func() { s.endPauses(ctx, shard) })
	}
	s.moves().Run(ctx)
	return nil
}

// endPauses reopens the tenants of a shard whose pause is overdue, until ctx ends. It needs no other shard.
func (s *Shards) endPauses(ctx context.Context, shard string) {
	service.Periodic{
		Every: carrier.Poll, Delayed: true, Logger: s.apps[shard].cfg.Logger,
		Failed: "ending the overdue pauses of tenants failed", Recovered: "overdue pauses of tenants are ended again",
		Do: func(ctx context.Context) error {
			if _, waits := s.notStarted.Load(shard); waits {
				return nil
			}
			ctx, cancel := context.WithTimeout(ctx, placement.Timeout)
			defer cancel()
			if err := mover.ReopenOverdue(ctx, s.cluster.Pools[shard], s.cfg.Schema); !pgsql.IsOutage(err) { // the shard's App reports an outage
				return err
			}
			return nil
		},
	}.Run(ctx)
}

const (
	// watchEvery is the longest time between two looks at the tenants that a shard holds after a restore.
	watchEvery = 4 * time.Second
	// firstWatchGrace is how long a shard's workers wait at their start for the search for older copies.
	firstWatchGrace = time.Second
)

// startWatch starts the search for older copies of tenants, and waits briefly for its first result.
func (a *App) startWatch(ctx context.Context, s *supervisor) {
	watcher := placement.Watcher{Cluster: a.cfg.cluster, Shard: a.cfg.shard}
	first, checked := context.WithTimeout(ctx, firstWatchGrace)
	defer checked()
	s.start(ctx, func(ctx context.Context) error {
		service.Periodic{
			Every:     watchEvery,
			Logger:    a.cfg.Logger,
			Failed:    "comparing the tenants with those of the other shards failed",
			Recovered: "the tenants are compared with those of the other shards again",
			Do: func(ctx context.Context) error {
				defer checked()
				return watcher.Check(ctx)
			},
		}.Run(ctx)
		return nil
	})
	<-first.Done()
}
