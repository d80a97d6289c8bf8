package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ability"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/inlining"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// Staging returns the means for a saga to append events in its own transaction. It returns nil if appends cannot share
// a transaction; see [Config.DisableGroupCommit]. It exists for package commands; applications do not need it.
func (o *Outbox) Staging() staging.Store {
	if o.log.store.group == nil {
		return nil
	}
	return stagingStore{o.log.store}
}

type stagingStore struct{ store *Store }

func (s stagingStore) Accepts(store any) bool {
	return ability.Of(store).ChainTable() == s.store.chains
}

func (s stagingStore) Queue(ctx context.Context, b *pgx.Batch, writes []eventstore.Write) func() staging.Result {
	start := time.Now()
	var plans []*plan
	for i := range writes {
		if p := s.plan(ctx, writes[i:i+1]); p != nil {
			plans = append(plans, p)
		}
	}
	g := groupOf(plans)
	if len(plans) > 0 {
		b.Queue(saveLockTimeoutSQL)
		b.Queue(s.store.sql.applySettings)
		s.store.sql.appends.QueueGroup(b, g)
		b.Queue(restoreLockTimeoutSQL)
	}
	return func() staging.Result {
		accepted := &plan{}
		var unfolded staging.Unfolded
		for i, p := range plans {
			if g.Results[i].Accepted {
				p.accept(g.Results[i:])
				accepted.states, accepted.last, accepted.recorded = append(accepted.states, p.states...), max(accepted.last, p.last), p.recorded
				if p.inline.Any() {
					unfolded.Add(p.inline, p.storedEvents())
				}
			}
		}
		return staging.Result{AppendResult: accepted.result(s.store.epoch), Unfolded: unfolded, Committed: func() {
			if len(writes) > 0 {
				s.store.announceAppend(accepted.last)
				s.store.observe(start, writes, false, nil)
			}
		}}
	}
}

func (s stagingStore) Fold(ctx context.Context, tx pgx.Tx, demand inlining.Demand, appends [][]eventstore.RecordedEvent) (rows int, err error) {
	first := &pgx.Batch{}
	first.Queue(saveLockTimeoutSQL)
	first.Queue(savePlanModeSQL)
	first.Queue(rowWaitSQL)
	fold := s.store.cfg.Inline.Begin(first, demand, inlining.Merged)
	if err := tx.SendBatch(ctx, first).Close(); err != nil {
		return 0, err
	}
	last := &pgx.Batch{}
	if rows, err = fold.Apply(ctx, tx, appends, last); err != nil {
		return rows, err
	}
	last.Queue(restoreLockTimeoutSQL)
	last.Queue(restorePlanModeSQL)
	return rows, tx.SendBatch(ctx, last).Close()
}

// plan returns nil if the write cannot be stored, if an inline handler selects it, or if a function of a route panics. The
// write then counts as rejected.
func (s stagingStore) plan(ctx context.Context, write []eventstore.Write) *plan {
	defer func() { _ = recover() }() // the dispatcher meets the panic again, and reports it
	if events := write[0].Events; len(events) > 0 {
		ctx = tenancy.With(ctx, tenancy.Of(&events[0])) // not as a worker: a paused tenant's write would fail its group
	}
	if p, err := s.store.plan(ctx, s.store.pool, write); err == nil && !p.changesLifecycle() && !p.inline.Handlers {
		return p
	}
	return nil
}

// A group shortens lock_timeout, which must not affect the rest of the saga's transaction.
const (
	saveLockTimeoutSQL    = `SELECT set_config('daybook.lock_timeout', current_setting('lock_timeout'), true)`
	restoreLockTimeoutSQL = `SELECT set_config('lock_timeout', current_setting('daybook.lock_timeout'), true)`
)

// A fold chooses its own kind of plans.
const (
	savePlanModeSQL    = `SELECT set_config('daybook.plans_outside', current_setting('plan_cache_mode'), true)`
	restorePlanModeSQL = `SELECT set_config('plan_cache_mode', current_setting('daybook.plans_outside'), true)`
)
