package pgstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/store/lockwait"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// busyRetries limits the retries after a deadlock or lock timeout. The store always locks streams in the same order, so
// only other transactions can cause a deadlock.
const busyRetries = 5

// noRangeRetries limits the retries after adding table partitions. A second retry is needed only if other writers fill
// the new partitions first, which requires very small partitions.
const noRangeRetries = 50

// Append implements [postgres.Store.Append].
func (s *Store) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	if replay.Active(ctx) {
		return eventstore.AppendResult{}, nil
	}
	if attempt := keydetail.AttemptFrom(ctx); attempt != nil && lacksEventIDs(writes) && ctx.Value(lockedKey{s}) == nil {
		result, err := s.appendInAttempt(ctx, attempt, writes)
		keydetail.NoteWrite(ctx, err)
		covered.From(ctx).NoteWrite(result.Token, result.Repeated)
		return result, err
	}
	return s.append(ctx, nil, writes)
}

// append is Append with an optional link.
func (s *Store) append(ctx context.Context, link *chain.Link, writes []eventstore.Write) (eventstore.AppendResult, error) {
	ctx, span := instrument.Of(s.cfg.Observer).StartAppend(ctx, writes)
	var failed error
	defer span.End(&failed)
	start := time.Now()
	var result eventstore.AppendResult
	db := s.db(ctx)
	p, err := s.plan(ctx, db, writes)
	if err == nil && len(p.writes) > 0 {
		p.link = link
		if err = s.commit(ctx, p); err == nil {
			result = p.result(s.epoch)
		} else {
			result, err = s.resolveDuplicate(ctx, db, p, err)
		}
		keydetail.NoteWrite(ctx, err)
		covered.From(ctx).NoteWrite(result.Token, result.Repeated)
	}
	if !mustDecideAgain(err) {
		failed = err
		s.observe(start, writes, false, err)
	}
	return result, err
}

// retryTx calls runTx, which runs one transaction, and retries it after a stale plan, a missing table partition or a
// lock failure. positions is the number of log positions that the transaction needs. For brief, see [lockwait.Limiter.Do].
func (s *Store) retryTx(ctx context.Context, positions int, runTx func(brief bool) error) error {
	for attempt, noRange := 1, 1; ; attempt++ {
		var err error
		if s.pool.held(ctx) != nil { // the callers in the Limiter may be waiting for this one
			err = runTx(false)
		} else {
			err = s.lockWaits.Do(ctx, runTx)
		}
		if s.resetOnStalePlan(err) && attempt <= busyRetries {
			continue
		}
		if (errors.Is(err, postgres.ErrNoRange) || positionTaken(err)) && noRange <= noRangeRetries {
			noRange, attempt = noRange+1, attempt-1
			if addErr := s.addRangesFor(ctx, positions); addErr != nil {
				return errors.Join(err, addErr)
			}
			continue
		}
		if !errors.Is(err, eventstore.ErrBusy) || errors.Is(err, errCreationRace) || attempt > busyRetries {
			return err
		}
		if !backoff.Sleep(ctx, backoff.Jitter(time.Duration(attempt)*10*time.Millisecond)) {
			return ctx.Err()
		}
	}
}

// appendInOwnTx runs p in a new transaction. Without inline projections, it uses the
// implicit transaction of one pipeline.
func (s *Store) appendInOwnTx(ctx context.Context, p *plan, brief bool) error {
	p.reset()
	conn, err := s.pool.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("postgres: append: %w", session.MarkOutage(err))
	}
	defer conn.Release()
	if p.inline.Handlers {
		return s.appendWithHandlers(ctx, conn, p, brief)
	}
	p.mark = s.markTail(p)
	if p.inline.Any() {
		return s.appendWithViews(ctx, conn, p, brief)
	}
	b := s.newAppendBatch(brief)
	if p.queueAlone(b) {
		if err := conn.SendBatch(ctx, b).Close(); err != nil {
			return appendError(err)
		} else if p.states[0].accepted {
			return nil
		}
		b = s.newAppendBatch(brief)
	}
	p.queueInOwnTx(b)
	if err := conn.SendBatch(ctx, b).Close(); err != nil {
		return appendError(err)
	}
	return p.rejection()
}

// appendWithHandlers runs p and its inline handlers in a new transaction.
func (s *Store) appendWithHandlers(ctx context.Context, conn *pgxpool.Conn, p *plan, brief bool) error {
	var txErr error
	begun, options := false, s.idleTimeoutTxOptions()
	if brief {
		options.BeginQuery += "; " + lockwait.TimeoutSQL
	}
	err := pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) error {
		begun = true
		txErr = s.appendInTx(ctx, tx, p)
		return txErr
	})
	switch {
	case txErr != nil: // A conflict, a handler's error or a failed statement. The transaction was rolled back.
		return txErr
	case !begun || errors.Is(err, pgx.ErrTxCommitRollback): // certainly not committed
		return wrapAppend(err)
	case err != nil:
		return appendError(err)
	}
	return nil
}

// newAppendBatch starts a pipeline that is one transaction with the store's settings.
func (s *Store) newAppendBatch(brief bool) *pgx.Batch {
	b := &pgx.Batch{}
	if s.cfg.TransactionPooler {
		b.Queue(pgsql.ReadCommittedSQL)
		b.Queue(s.sql.applySettings)
	}
	if brief {
		b.Queue(lockwait.TimeoutSQL)
	}
	return b
}

// batchInTx returns the statements of p for an open transaction. The store's planner settings apply only to them.
// A caller or an inline handler may add further appends to the transaction, which views must then show together with p.
func (s *Store) batchInTx(p *plan, ofCaller bool) *pgx.Batch {
	b, after := &pgx.Batch{}, s.sql.restoreSettings
	if p.events > 0 && (ofCaller || p.inline.Handlers) {
		b.Queue(s.sql.beforeAppend, p.events, countBytes(p.writes))
		after = s.sql.afterAppend
	} else {
		b.Queue(s.sql.applySettings)
	}
	p.queue(b)
	b.Queue(after)
	return b
}

// appendInTx sends the statements of p, and runs the inline projections. It does not commit tx.
func (s *Store) appendInTx(ctx context.Context, tx pgx.Tx, p *plan) error {
	if err := tx.SendBatch(ctx, s.batchInTx(p, false)).Close(); err != nil {
		return wrapAppend(err)
	}
	return s.runInline(ctx, tx, p)
}

// runInline passes the events of p to the inline projections. If the database rejected p, it returns the reason.
func (s *Store) runInline(ctx context.Context, tx pgx.Tx, p *plan) error {
	if err := p.rejection(); err != nil || !p.inline.Any() {
		return err
	}
	if err := s.applyInline(ctx, tx, p.storedEvents()); err != nil {
		return inlineError(tx.Conn(), err)
	}
	return nil
}

// applyInline passes events to the inline projections, of which the store must have some.
func (s *Store) applyInline(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
	ctx = readtoken.Without(ctx)
	defer copies.Decide(ctx)()
	return s.cfg.Inline.Apply(ctx, tx, events)
}

// inlineError marks the error of an inline projection if it is an outage of the store. Other network errors and
// statement timeouts are not.
func inlineError(conn *pgx.Conn, err error) error {
	switch {
	case pgsql.IsTransient(err):
		return session.MarkOutage(err)
	case conn.IsClosed():
		return pgsql.MarkOutage(err)
	}
	return err
}

// observe reports an append to the observer. A duplicate counts as zero events.
func (s *Store) observe(start time.Time, writes []eventstore.Write, repeated bool, err error) {
	o := eventstore.AppendObservation{Streams: len(writes), Events: countEvents(writes), Duration: time.Since(start), Err: err}
	if repeated {
		o.Events = 0
	}
	s.appends.Record(start, o.Events, err)
	s.cfg.Observer.ObserveAppend(o)
}

func countEvents(writes []eventstore.Write) int {
	n := 0
	for _, w := range writes {
		n += len(w.Events)
	}
	return n
}

func countBytes(writes []eventstore.Write) (n int) {
	for _, w := range writes {
		for i := range w.Events {
			n += len(w.Events[i].Data)
		}
	}
	return n
}
