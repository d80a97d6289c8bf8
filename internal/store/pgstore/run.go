package pgstore

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const rangeCheckInterval = time.Minute

const keysNotRemoved = "daybook: removing expired idempotency keys failed"

// Run performs the store's background work until ctx ends, and then returns nil. It exchanges notifications of appends
// with other processes, adds table partitions in advance, removes expired idempotency keys, and logs transactions that
// hold back the safe head. It logs database outages and retries until they end. It reports the process, and how its
// appends and loads end, to `daybook status`.
//
// Run listens on one connection outside the pool, unless [Config.TransactionPooler] is set. It closes that connection
// after ten seconds in which no worker has run and no reader has called [Log.Wait], and opens it again for the next one.
func (s *Store) Run(ctx context.Context) error {
	reporter, leave := s.reporter(ctx)
	defer leave()
	if !s.abilities.WithoutWorkers { // workers are about to start
		s.tail.Demands.Need.Hold()()
	}
	s.running.Store(true)
	defer s.running.Store(false)
	defer s.appends.AddTo(reporter)()
	g, ctx := errgroup.WithContext(ctx)
	if !s.cfg.TransactionPooler {
		g.Go(func() error { return s.listenWhileNeeded(ctx) })
	}
	g.Go(func() error { return s.notifyOthers(ctx) })
	g.Go(func() error {
		s.tail.Demands.Run(ctx, s.pool, s.cfg.Schema, s.epoch, func(err error) { s.logSending(ctx, err) })
		return nil
	})
	g.Go(func() error { return s.watchHead(ctx, maxHeadHold, maxHeadHold) })
	maintain := func(name string, every time.Duration, task func(context.Context) error, failed, recovered string) {
		do := func(ctx context.Context) error {
			defer s.stagger()()
			return task(ctx)
		}
		g.Go(func() error {
			service.Periodic{
				Every: every, Logger: s.cfg.Logger, Failed: failed, Recovered: recovered, Critical: true, Do: do, Reporter: reporter, Name: name,
			}.Run(ctx)
			return nil
		})
	}
	maintain("table partitions", rangeCheckInterval, s.EnsureRanges, "daybook: adding table partitions failed", "daybook: adding table partitions works again")
	maintain("idempotency keys", s.rotationInterval(), s.rotateOutcomes, keysNotRemoved, "daybook: removing expired idempotency keys works again")
	return g.Wait()
}

func (s *Store) reporter(ctx context.Context) (r *report.Reporter, leave func()) {
	return service.Reporter(ctx, s.cfg.Schema, s.pool.Pool)
}

// stagger waits for the running maintenance task, so that an idle store needs one connection. It gives up after ten
// seconds: a task that waits for a lock must not stop the others.
func (s *Store) stagger() (done func()) {
	select {
	case s.maintaining <- struct{}{}:
		return func() { <-s.maintaining }
	case <-time.After(10 * time.Second):
		return func() {}
	}
}

// inBackground starts task unless it is running, and logs its failure.
func (s *Store) inBackground(running *atomic.Bool, task func(context.Context) error, failed string) {
	if !running.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer running.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := task(ctx); err != nil {
			s.cfg.Logger.Error(failed, "error", err)
		}
	}()
}

// watchHead logs when a transaction has held back the safe head for longer than maxHold, and when it stops. The log
// explains why projections made no progress in that time.
func (s *Store) watchHead(ctx context.Context, every, maxHold time.Duration) error {
	var logged *postgres.Blocker
	for backoff.Sleep(ctx, every) {
		done := s.stagger()
		b, held, err := s.Blocker(ctx)
		done()
		if err != nil {
			continue // Other tasks log the outage.
		}
		held = held && b.Age > maxHold
		if logged != nil && (!held || b.PID != logged.PID || b.Prepared != logged.Prepared || b.Above != logged.Above) {
			s.cfg.Logger.Info("daybook: the safe head is no longer held back", "process", logged.PID, "prepared", logged.Prepared)
			logged = nil
		}
		if held && logged == nil {
			logged = &b
			s.cfg.Logger.Warn("daybook: a transaction holds back the safe head; readers are blocked until it ends", "reason", b.String(),
				"process", b.PID, "application", b.Application, "age", b.Age)
		}
	}
	return nil
}
