package pgstore

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/store/appendsql"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// maxGroupRetries limits how often a group is sent again without the appends that a view has refused. The remaining
// appends then run alone.
const maxGroupRetries = 16

// rowWaitSQL limits how long appends that share a transaction wait for a row of a view. It allows for the commit of
// another group, and is shorter than PostgreSQL's wait before it looks for a deadlock.
const rowWaitSQL = `SELECT set_config('lock_timeout', '500ms', true)`

// viewTx is a transaction of the store with appends and their inline views. It takes three round trips: the appends, the
// read of the rows, and their write with the commit.
type viewTx struct {
	appends *pgx.Batch
	demand  inlining.Demand
	mode    inlining.Mode
	// stored returns the events of each append, once they were sent. An error rolls them back.
	stored func() ([][]eventstore.RecordedEvent, error)
}

// runViewTx has committed nothing after an error, unless that matches [eventstore.ErrUnconfirmed].
func (s *Store) runViewTx(ctx context.Context, conn *pgxpool.Conn, v viewTx) error {
	first := &pgx.Batch{}
	first.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	first.Queue(idleSQL, strconv.FormatInt(s.idleLimit.Milliseconds(), 10))
	first.QueuedQueries = append(first.QueuedQueries, v.appends.QueuedQueries...)
	fold := s.cfg.Inline.Begin(first, v.demand, v.mode)
	results := conn.SendBatch(ctx, first)
	tx := results.Tx()
	defer func() {
		const idle = 'I' // ReadyForQuery, PostgreSQL's frontend/backend protocol
		if conn.Conn().PgConn().TxStatus() != idle {
			rollback(ctx, tx)
		}
	}()
	if err := results.Close(); err != nil {
		return wrapAppend(err)
	}
	appends, err := v.stored()
	if err != nil {
		return err
	}
	last := &pgx.Batch{}
	if _, err := fold.Apply(ctx, tx, appends, last); err != nil {
		return inlineError(conn.Conn(), err)
	}
	last.Queue("COMMIT")
	if err := conn.SendBatch(ctx, last).Close(); err != nil {
		_, unsent := errors.AsType[pgx.ErrPreprocessingBatch](err)
		if unsent || pgsql.RolledBack(err) {
			return inlineError(conn.Conn(), err)
		}
		return appendError(err)
	}
	return nil
}

// appendWithViews runs p and its inline views in a new transaction.
func (s *Store) appendWithViews(ctx context.Context, conn *pgxpool.Conn, p *plan, brief bool) error {
	b := s.newAppendBatch(brief)
	p.queueInOwnTx(b)
	err := s.runViewTx(ctx, conn, viewTx{appends: b, demand: p.inline, mode: inlining.Alone, stored: func() ([][]eventstore.RecordedEvent, error) {
		return [][]eventstore.RecordedEvent{p.storedEvents()}, p.rejection()
	}})
	if refusal, ok := errors.AsType[*inlining.Refusal](err); ok {
		return refusal.Err
	}
	return err
}

// commitWithViews commits a group with its inline views. It leaves out the appends that a view refuses, which then get
// their errors alone. A group with too many rows takes several transactions. It returns an error only if the result of
// a commit is unknown.
func (s *Store) commitWithViews(ctx context.Context, conn *pgxpool.Conn, plans []*plan) error {
	defer func() { _ = recover() }() // the append meets the panic again, on the goroutine of its caller
	size := len(plans)
	mode := inlining.Merged
	for retries := 0; len(plans) > 0 && retries <= maxGroupRetries; {
		part := plans[:min(size, len(plans))]
		err := s.commitPart(ctx, conn, part, mode)
		if err == nil {
			plans = remaining(plans, func(i int) bool { return i < len(part) })
			continue
		}
		retries++
		refusal, refused := errors.AsType[*inlining.Refusal](err)
		overflow, overflown := errors.AsType[*inlining.Overflow](err)
		switch {
		case overflown:
			size = overflow.Fit
		case refused && len(refusal.Appends) > 0:
			plans = remaining(plans, func(i int) bool { return slices.Contains(refusal.Appends, i) })
		case refused && len(part) == 1:
			plans = remaining(plans, func(i int) bool { return i == 0 })
		case refused && mode == inlining.Merged:
			mode = inlining.Stepwise
		case errors.Is(err, eventstore.ErrUnconfirmed):
			return err
		default:
			return nil
		}
	}
	return nil
}

// commitPart commits plans and their inline views in one transaction.
func (s *Store) commitPart(ctx context.Context, conn *pgxpool.Conn, plans []*plan, mode inlining.Mode) error {
	if len(plans) == 1 {
		mode = inlining.Alone
	}
	mark := s.markTail(plans...)
	b, g := s.groupBatch(plans)
	b.Queue(rowWaitSQL)
	err := s.runViewTx(ctx, conn, viewTx{appends: b, demand: demandOf(plans), mode: mode, stored: func() ([][]eventstore.RecordedEvent, error) {
		appends := make([][]eventstore.RecordedEvent, len(plans))
		results := g.Results
		for i, p := range plans {
			if results[0].Accepted && p.inline.Any() {
				appends[i] = p.uncommittedEvents(results)
			}
			results = results[len(p.writes):]
		}
		return appends, nil
	}})
	if err == nil {
		s.settle(mark, plans, g)
	}
	return err
}

// uncommittedEvents returns the events of p as a group has stored them. It leaves p unchanged, because the group may still
// be rolled back.
func (p *plan) uncommittedEvents(results []appendsql.WriteResult) []eventstore.RecordedEvent {
	accepted := plan{events: p.events, rows: p.rows, states: slices.Clone(p.states)}
	accepted.accept(results)
	return accepted.storedEvents()
}

// remaining returns the members of a group that are still to be sent. It omits those that have ended, and rejects those
// that build on one that has ended without a commit.
func remaining(plans []*plan, ended func(i int) bool) (rest []*plan) {
	lost := map[*chain.Fate]bool{}
	for i, p := range plans {
		switch {
		case ended(i):
		case p.link != nil && slices.ContainsFunc(p.link.After, func(f *chain.Fate) bool { return lost[f] }):
			p.rejected.Overtaken = true
		default:
			rest = append(rest, p)
			continue
		}
		if p.link != nil && !p.grouped {
			lost[p.link.Fate] = true
		}
	}
	return rest
}

func demandOf(plans []*plan) (all inlining.Demand) {
	for _, p := range plans {
		all.Add(p.inline)
	}
	return all
}
