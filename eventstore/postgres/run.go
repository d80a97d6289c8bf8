package postgres

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// rangesEvery is how often Run looks whether ranges are needed.
const rangesEvery = time.Minute

const keysNotRemoved = "daybook: old keys of commands cannot be removed"

// Run tells other processes of appends, hears of theirs, adds ranges ahead of need, removes old keys of commands, and logs
// who holds the head of the log for long, until ctx ends; then it returns nil. It needs one connection besides the pool's to listen (none with [Config.TransactionPooler]). Interruptions of
// the database are logged and waited out.
func (s *Store) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if !s.cfg.TransactionPooler {
		g.Go(func() error { return s.listen(ctx) })
	}
	g.Go(func() error { return s.notifyOthers(ctx) })
	g.Go(func() error { return s.watchHead(ctx, heldTooLong, heldTooLong) })
	maintain := func(every time.Duration, task func(context.Context) error, failed, recovered string) {
		do := func(ctx context.Context) error {
			defer s.stagger()()
			return task(ctx)
		}
		g.Go(func() error {
			service.Periodic{Every: every, Logger: s.cfg.Logger, Failed: failed, Recovered: recovered, Critical: true, Do: do}.Run(ctx)
			return nil
		})
	}
	maintain(rangesEvery, s.EnsureRanges, "daybook: ranges could not be added", "daybook: ranges can be added again")
	maintain(s.turnEvery(), s.turnOutcomes, keysNotRemoved, "daybook: old keys of commands can be removed again")
	return g.Wait()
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

// watchHead logs when one transaction has held the head for longer than patience, and when it does no more: projections
// stand still meanwhile, and nobody may have to guess why.
func (s *Store) watchHead(ctx context.Context, every, patience time.Duration) error {
	var logged *Blocker
	for backoff.Sleep(ctx, every) {
		done := s.stagger()
		b, held, err := s.Blocker(ctx)
		done()
		if err != nil {
			continue // the database is away, which others say
		}
		held = held && b.Age > patience
		if logged != nil && (!held || b.PID != logged.PID || b.Prepared != logged.Prepared || b.Above != logged.Above) {
			s.cfg.Logger.Info("daybook: the head of the log is no longer held by", "process", logged.PID, "prepared", logged.Prepared)
			logged = nil
		}
		if held && logged == nil {
			logged = &b
			s.cfg.Logger.Warn("daybook: the head of the log is held; readers stand still", "reason", b.String(),
				"process", b.PID, "application", b.Application, "age", b.Age)
		}
	}
	return nil
}
