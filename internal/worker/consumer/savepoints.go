package consumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// applyWithSavepoints applies the first n events one by one in one transaction. An event that fails is rolled back alone
// and becomes a dead letter. The other events run once and keep their effects. With [StopConsumer], it fails the
// whole transaction.
func (l *batchLoop) applyWithSavepoints(batch Batch, n int) outcome {
	end, err := l.note(batch.Events[:n])
	notesEach := errors.Is(err, crash.ErrSplit)
	switch smallest := len(batch.smallest()); {
	case notesEach && n > smallest:
		return l.applyWithSavepoints(batch, smallest)
	case err == nil:
		defer end()
	case !notesEach:
		return outcome{err: err}
	}
	carried, err := l.readCarried(batch.Events[:n])
	if err != nil {
		return outcome{err: err}
	}
	conn, err := l.acquireConn(l.work)
	if err != nil {
		return outcome{err: err}
	}
	defer conn.Release()
	first := l.beginBatch()
	if notesEach { // a note can make its event wait
		first.Queue("SELECT set_config('idle_in_transaction_session_timeout', '2min', true)")
	}
	begun := conn.SendBatch(l.work, first)
	s := savepointTx{l: l, conn: conn, tx: begun.Tx(), began: time.Now(), changes: l.changesFor(batch), carried: carried, notesEach: notesEach}
	if err := begun.Close(); err != nil {
		return outcome{err: l.statementError(conn, err)}
	}
	s.blockedFrom = l.hold(s.changes, batch.Held)
	interrupt := s.applyEach(batch, n)
	if s.err != nil || s.done == 0 && interrupt != nil && len(batch.Held) == 0 { // nothing to commit
		l.Rollback(conn)
		s.err = cmp.Or(s.err, interrupt)
		return s.outcome
	}
	batch.record(s.changes, s.done)
	s.to = l.progressAfter(batch, s.outcome)
	if s.err = l.commitTx(conn, &pgx.Batch{}, s.to, s.changes); s.err != nil {
		return s.outcome
	}
	s.committed, s.err = true, interrupt
	for _, p := range s.plans {
		p.Committed()
	}
	if s.ran > 0 {
		l.SetRecovered()
	}
	l.noteSavepointsCommitted(s.failures)
	for _, f := range s.failures {
		l.Term.ReportFailure(f, 1)
		l.Config.Probe(ProbeParked)
	}
	return s.outcome
}

// savepointTx is a transaction with a savepoint per event.
type savepointTx struct {
	outcome
	l           *batchLoop
	conn        *service.Conn
	tx          pgx.Tx
	began       time.Time
	changes     *parking.Changes
	blockedFrom map[string]eventstore.Position // see batchLoop.hold
	carried     carriedEvents
	notesEach   bool // a process has died in this append, so each event gets its own note

	// The plans are notified and the failures are reported after the commit.
	plans    []Committed
	failures []parking.Failure
}

// applyEach applies n events and counts them in s.done. If an event must end the term, applyEach stops before it and
// returns the reason; the earlier events can still commit. If the transaction is lost, it sets s.err.
func (s *savepointTx) applyEach(batch Batch, n int) (interrupt error) {
	l := s.l
	events := batch.Events[:n]
	screened := false
	for i := 0; i < n; i++ {
		e := events[i]
		s.done = i
		if batch.mayEnd(i) {
			if s.ran > 0 && (l.Recovering() || s.overdue()) {
				return nil // the rest gets another transaction
			}
			v := l.holdBack(s.changes, batch, i)
			s.failures = append(s.failures, v.failures...)
			if screened, s.waits = v.screened, v.waits; v.waits || v.err != nil {
				return v.err
			}
		}
		if applied := s.applyExtent(batch, i, n); applied > 0 {
			i += applied - 1
			continue
		} else if s.err != nil {
			return nil
		}
		if l.skip(s.changes, s.blockedFrom, e) {
			continue
		}
		failed := l.culprits[e.Position]
		admitted, err := s.carried.admit(events[i : i+1])
		if failed == nil && !errors.As(err, &failed) {
			s.ran, s.lastRan = s.ran+1, i
			plan, err := s.applyOne(admitted[0], l.mayReorder(s.changes, events[i:i+1]))
			if err == nil {
				if p, ok := plan.(Committed); ok {
					s.plans = append(s.plans, p)
				}
				continue
			}
			if !errors.As(err, &failed) {
				s.err = err
				return nil
			}
			if !errors.Is(failed.err, crash.ErrKilled) && !l.rollbackEvent(s.conn) {
				s.done, s.err = i+1, failed.at(i)
				return nil
			}
			if applied := s.applyRest(batch, i, n, failed); applied > 0 {
				i += applied - 1
				continue
			} else if s.err != nil {
				return nil
			}
		}
		undoesCommit := screened && l.culprits[e.Position] == nil // the next transaction holds it back
		if undoesCommit && errors.Is(failed.err, parking.ErrCarried) {
			l.blameHeld(s.carried, events[i+1:])
		}
		if undoesCommit || l.onFailure == StopConsumer || failed.kind == eventstore.Environment && !batch.mayEnd(i) {
			s.done = i + 1
			s.err = failed.at(i)
			return nil
		}
		if failed.kind == eventstore.Environment {
			return l.dependencyError(e, failed)
		}
		f := l.failure(e, failed.kind, failed.err, 1)
		if _, blocked := l.Blocked.Get(parking.Key{PartitionKey: e.PartitionKey}); !blocked {
			if aside, err := l.makeRoom(s.changes, f, &e); err != nil {
				l.Term.ReportFailure(f, 1)
				return err
			} else if aside {
				continue
			}
		}
		s.changes.Park(f)
		s.failures = append(s.failures, f)
	}
	s.done = len(events)
	return nil
}

// applyExtent tries the commit, and then the append, that begins at index i of a view's first n events. It returns the
// number of events that it has applied.
func (s *savepointTx) applyExtent(batch Batch, i, n int) int {
	if !s.l.w.spec.Applier.Relaxed() || s.notesEach {
		return 0
	}
	var whole []eventstore.RecordedEvent
	if batch.mayEnd(i) {
		whole = batch.after(i).smallest()
		if i+len(whole) <= n && s.applyTogether(whole) {
			return len(whole)
		}
	}
	if part := batch.appendAt(i); s.err == nil && len(part) != len(whole) && i+len(part) <= n && s.applyTogether(part) {
		return len(part)
	}
	return 0
}

// applyRest tries the event at index i together with the rest of its extent, if it has failed alone during the search for
// a deadly event. Without the crash, they would have been applied together. It returns the number of events applied.
func (s *savepointTx) applyRest(batch Batch, i, n int, failed *failedError) int {
	rest := batch.after(i).smallest()
	if !s.notesEach || len(rest) < 2 || i+len(rest) > n || failed.timedOut || errors.Is(failed.err, crash.ErrKilled) {
		return 0
	}
	end, ok := s.l.noteRest(rest)
	if !ok {
		return 0
	}
	applied := s.applyTogether(rest)
	end(applied)
	if !applied {
		return 0
	}
	return len(rest)
}

// applyTogether tries events in one savepoint, and reports whether they are applied. The rows of a projection may be valid
// only after all of them, as when two exchange a unique value. If the transaction is lost, it sets s.err.
func (s *savepointTx) applyTogether(events []eventstore.RecordedEvent) bool {
	l := s.l
	n := len(events)
	if n < 2 || l.limitSize(n) < n || s.overdue() || slices.ContainsFunc(events, s.mayNotRun) {
		return false
	}
	admitted, err := s.carried.admit(events)
	if err != nil {
		return false
	}
	plan, err := l.applyInSavepoint(s.conn, s.tx, admitted, l.mayReorder(s.changes, events))
	failed, isFailure := errors.AsType[*failedError](err)
	if isFailure && l.rollbackEvent(s.conn) {
		return false
	}
	if isFailure && failed.index >= 0 {
		err = failed.at(s.done + failed.index)
	}
	if p, ok := plan.(Committed); ok {
		s.plans = append(s.plans, p)
	}
	s.ran += n
	s.done += n
	s.lastRan = s.done - 1
	s.err = err
	return err == nil
}

// mayNotRun reports whether e has failed already, or [batchLoop.skip] may skip it.
func (s *savepointTx) mayNotRun(e eventstore.RecordedEvent) bool {
	l := s.l
	tenant := tenancy.Of(&e.EventData)
	_, behind := s.changes.BacklogOf(tenant, e.Partition)
	if behind && !l.backlogs.draining || !behind && l.bursts.leaving[tenant] {
		return true
	}
	return l.culprits[e.Position] != nil || l.isBlocked(s.changes, &e) || l.deferred(e)
}

// overdue reports whether Config.Timeout has passed in this transaction. Notes take time of their own, so they suspend it.
func (s *savepointTx) overdue() bool {
	timeout := s.l.w.cfg.Timeout
	return timeout > 0 && !s.notesEach && time.Since(s.began) > timeout
}

// applyOne applies an event in a savepoint. After [crash.ErrKilled] there is no savepoint to roll back.
func (s *savepointTx) applyOne(e eventstore.RecordedEvent, reordered bool) (Plan, error) {
	if s.notesEach {
		end, err := s.l.note([]eventstore.RecordedEvent{e})
		if err != nil {
			return nil, err
		}
		defer end()
	}
	return s.l.applyInSavepoint(s.conn, s.tx, []eventstore.RecordedEvent{e}, reordered)
}

const (
	beforeEventSQL = "savepoint daybook_event"
	undoEventSQL   = "rollback to savepoint daybook_event; release savepoint daybook_event"
)

// afterEventSQL checks the deferred constraints, so that a violation is charged to this event and not to COMMIT. Rolling
// back the check keeps the constraints deferred, and undoes the work of their triggers until COMMIT.
var afterEventSQL = [...]string{
	"savepoint daybook_check", "set constraints all immediate", "rollback to savepoint daybook_check", "release savepoint daybook_event",
}

// applyInSavepoint applies events in a savepoint of tx. Any statement that fails is charged to them.
func (t *term) applyInSavepoint(conn *service.Conn, tx pgx.Tx, events []eventstore.RecordedEvent, reordered bool) (_ Plan, err error) {
	spans, traced := t.w.startSpans(t.work, events)
	defer spans.end(&err)
	r, err := t.attempt(t.work, events, func(ctx context.Context, r *attemptResult) {
		conn.Attach(ctx)
		first := &pgx.Batch{}
		first.Queue(beforeEventSQL)
		var planErr error
		if r.plan, planErr = (planInput{applier: t.w.spec.Applier, events: events, traced: traced}).newPlan(ctx, reordered); planErr == nil {
			r.plan.Load(first)
		}
		if r.err = cmp.Or(conn.SendBatch(ctx, first).Close(), planErr); r.err == nil {
			r.last = &pgx.Batch{}
			r.err = r.plan.Apply(ctx, tx, r.last)
		}
	})
	if err != nil {
		return nil, err
	}
	if r.err == nil {
		for _, sql := range afterEventSQL {
			r.last.Queue(sql)
		}
		if r.err = conn.SendBatch(t.work, r.last).Close(); r.err == nil {
			if p, ok := r.plan.(Partial); ok && p.Unfinished() {
				return t.applyInSavepoint(conn, tx, events, reordered)
			}
			return r.plan, nil
		}
	}
	r.fromApplier = true
	return nil, t.attemptError(r, inspect(t.work, conn.Conn, r.err), len(events))
}

// rollbackEvent rolls back to the savepoint of a failed event. It reports false if the whole transaction is lost.
func (t *term) rollbackEvent(conn *service.Conn) bool {
	if conn.Gone() || conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return false
	}
	ctx, cancel := service.CleanupContext(t.work, conn.PgConn())
	defer cancel()
	_, err := conn.PgConn().Exec(ctx, undoEventSQL).ReadAll()
	return err == nil && !conn.IsClosed() && conn.PgConn().TxStatus() == 'T'
}
