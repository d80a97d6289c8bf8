package sagamanager

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/saga"
)

const (
	// stuckCheckEvery is how often a waiter asks whether an instance that is behind its time is stuck.
	stuckCheckEvery = time.Second
	// stuckCheckRest is the time between the checks of two waiters, as a multiple of the duration of the first.
	stuckCheckRest = 9
)

// AwaitEnd implements daybook.AwaitSaga.
func AwaitEnd[S any](ctx context.Context, m *Manager, start flow.Started) (saga.End[S], error) {
	s, err := m.sagaNamed(start.Saga)
	if err != nil {
		return saga.End[S]{}, err
	}
	run := store.RunAt{Key: start.Key, Position: start.Position}
	end, err := m.awaitEnd(ctx, s, run)
	if err == nil && start.AwaitReaction != nil && end.Began != start.Position { // the write may yet start another run
		end, err = m.awaitOwnEnd(ctx, s, run, start)
	}
	if err != nil {
		return saga.End[S]{}, err
	}
	read, err := s.Decode(end.Latest)
	if err != nil {
		return saga.End[S]{}, err
	}
	p, err := progressOf[S](read)
	p.Stuck = p.Stuck || !end.Settled()
	return saga.End[S]{Progress: p, Token: end.Token}, err
}

// awaitOwnEnd is awaitEnd after the saga has reacted to the write. It fails if the saga has held the write's event,
// because the run that it then finds has done other work.
func (m *Manager) awaitOwnEnd(ctx context.Context, s *runtime.Saga, run store.RunAt, start flow.Started) (end runtime.Watched, err error) {
	if err := start.AwaitReaction(); err != nil {
		return end, err
	}
	if end, err = m.awaitEnd(ctx, s, run); err != nil || end.Began >= start.Position {
		return end, err
	}
	held, err := s.Store.HoldsWrite(ctx, m.pool, start.Tenant, end.Began, start.Position)
	if held {
		err = fmt.Errorf("%w for this write: its event was held for an operator, because run %d had the key: see `%s`",
			sentinel.ErrNoInstance, end.Run, safetext.Command("daybook saga list %s --stuck", start.Saga))
	}
	return end, err
}

// awaitEnd returns a run that is settled, or that is stuck by the rules of the operators' tools.
func (m *Manager) awaitEnd(ctx context.Context, s *runtime.Saga, run store.RunAt) (seen runtime.Watched, _ error) {
	results, leave, err := s.WatchEnd(m.pool, run)
	if err != nil {
		return seen, err
	}
	defer leave()
	var due <-chan time.Time // set while the run is slow, until its next check
	var turn chan struct{}   // set while that check waits for those of other waiters
	for {
		select {
		case <-ctx.Done():
			return seen, ctx.Err()
		case result := <-results:
			if seen = result.Row; result.Err != nil || seen.Settled() {
				return seen, result.Err
			}
			if due, turn = nil, nil; seen.Slow {
				turn = m.checking
			}
		case <-due:
			turn = m.checking
		case turn <- struct{}{}:
			began := time.Now()
			stuck, err := m.isStuck(ctx, s, seen.Header.Ref)
			time.AfterFunc(min(stuckCheckRest*time.Since(began), stuckCheckEvery), func() { <-m.checking })
			if stuck || err != nil && !pgsql.IsOutage(err) { // the feed reports an outage that lasts
				return seen, err
			}
			due, turn = time.After(stuckCheckEvery), nil
		}
	}
}
