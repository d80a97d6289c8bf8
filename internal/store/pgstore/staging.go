package pgstore

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/appendsql"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// Staging returns the means for a saga to append events in its own transaction. It returns nil if appends cannot share
// a transaction; see [Config.DisableGroupCommit]. It exists for package commands.
func (o *Outbox) Staging() staging.Store {
	if o.log.store.group == nil {
		return nil
	}
	return stagingStore{o.log.store}
}

type stagingStore struct{ store *Store }

func (s stagingStore) Accepts(store any) bool {
	own, err := ability.Own(store)
	return err == nil && ability.Of(own).ChainTable() == s.store.chains
}

func (s stagingStore) Queue(ctx context.Context, b *pgx.Batch, rounds [][][]eventstore.Write) func() staging.Results {
	start := time.Now()
	planned := make([][]*plan, len(rounds)) // nil for an append that cannot be stored
	plans := make([][]*plan, len(rounds))
	for round, appends := range rounds {
		for _, writes := range appends {
			p := s.plan(ctx, writes)
			if planned[round] = append(planned[round], p); p != nil {
				plans[round] = append(plans[round], p)
			}
		}
	}
	all := slices.Concat(plans...)
	mark := s.store.markTail(all...)
	if len(all) > 0 {
		b.Queue(saveLockTimeoutSQL)
		b.Queue(s.store.sql.applySettings)
		defer b.Queue(restoreLockTimeoutSQL)
	}
	groups := make([]*appendsql.Group, len(rounds))
	for round := range rounds {
		groups[round] = groupOf(plans[round])
		if len(plans[round]) > 0 {
			s.store.sql.appends.QueueGroup(b, groups[round])
		}
	}
	return func() (r staging.Results) {
		var stored []*plan
		for round, g := range groups {
			result, accepted := s.settle(planned[round], g.Results)
			r.Rounds = append(r.Rounds, result)
			stored = append(stored, accepted...)
		}
		r.Committed = func() {
			s.store.announceCommit(mark, stored...)
			for _, appends := range rounds {
				if len(appends) > 0 {
					s.store.observe(start, slices.Concat(appends...), false, nil)
				}
			}
		}
		return r
	}
}

// settle returns the result of one round, and the plans that it has accepted.
func (s stagingStore) settle(plans []*plan, results []appendsql.WriteResult) (r staging.Result, accepted []*plan) {
	whole := &plan{}
	r.Accepted = make([]bool, len(plans))
	for i, p := range plans {
		if p == nil {
			continue
		}
		own := results
		results = results[len(p.writes):]
		if r.Accepted[i] = own[0].Accepted; !r.Accepted[i] {
			continue
		}
		p.accept(own)
		accepted = append(accepted, p)
		whole.states = append(whole.states, p.states...)
		whole.recorded = p.recorded
		if p.inline.Any() {
			r.Unfolded.Add(p.inline, p.storedEvents())
		}
	}
	r.AppendResult = whole.result(s.store.epoch)
	return r, accepted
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

// plan returns nil if the append cannot be stored, if an inline handler selects it, or if a function of a route panics. It
// then counts as rejected.
func (s stagingStore) plan(ctx context.Context, writes []eventstore.Write) *plan {
	defer func() { _ = recover() }() // the dispatcher meets the panic again, and reports it
	first := slices.IndexFunc(writes, func(w eventstore.Write) bool { return len(w.Events) > 0 })
	ctx = tenancy.With(ctx, tenancy.Of(&writes[first].Events[0])) // not as a worker: a paused tenant's write would fail its group
	if p, err := s.store.plan(ctx, s.store.pool, writes); err == nil && !p.changesLifecycle() && !p.inline.Handlers {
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
