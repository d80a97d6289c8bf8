package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// transact applies events, moves the progress and changes what is set aside, in one transaction of two round trips: BEGIN
// with what must be read, then the effects with the fence and COMMIT. Handlers add their own statements in between.
func (t *Tenure) transact(ctx context.Context, events []eventstore.RecordedEvent, to Progress, c *parking.Changes) (err error) {
	if i := slices.IndexFunc(events, t.deferred); i >= 0 {
		return &failedError{index: i, kind: eventstore.Permanent, err: parking.ErrDeferred}
	}
	ctx, spans := t.w.startSpans(ctx, events)
	defer spans.end(&err)
	for {
		if err := t.transactWith(ctx, t.w.spec.Applier, events, to, c); !errors.Is(err, errUnfinished) {
			return err
		}
		if err := t.held.Err(); err != nil {
			return err
		}
	}
}

// errUnfinished reports that a [Partial] plan has committed a part of its work.
var errUnfinished = errors.New("consumer: the events need another transaction")

func (t *Tenure) transactWith(ctx context.Context, applier Applier, events []eventstore.RecordedEvent, to Progress, c *parking.Changes) error {
	reordered := t.reorders(c)
	m, err := t.attempt(ctx, events, func(ctx context.Context, m *made) { t.prepare(ctx, applier, events, reordered, m) })
	if err != nil {
		return err
	}
	if m.s != nil {
		defer m.s.Release()
	}
	switch {
	case m.err != nil && m.s == nil && !m.user: // no connection
		return m.err
	case m.err != nil && m.s == nil:
		return t.judged(m, t.planStatus(m.err), len(events))
	case m.err != nil:
		defer t.clear(m.s)
		return t.judged(m, inspect(t.work, m.s.Conn, m.err), len(events))
	}
	if p, ok := m.plan.(Partial); ok && p.Unfinished() {
		return cmp.Or(t.conclude(m.s, m.last, t.applied, nil), errUnfinished)
	}
	if err := t.conclude(m.s, m.last, to, c); err != nil {
		return err
	}
	if c, ok := m.plan.(Committed); ok {
		c.Committed()
	}
	return nil
}

// reorders reports whether a transaction with the changes c may apply events in another order than the log's.
func (t *Tenure) reorders(c *parking.Changes) bool {
	_, stream := t.w.source.(Stream)
	return stream || t.applied.ahead != nil || t.lease.parked.Len() > 0 || c != nil && c.Added() > 0
}

func newPlan(ctx context.Context, applier Applier, events []eventstore.RecordedEvent, reordered bool) (Plan, error) {
	plan, err := applier.Plan(ctx, events)
	if p, ok := plan.(OrderSensitive); ok && reordered && err == nil {
		p.ExpectReordering()
	}
	return plan, err
}

// prepare does the work of an attempt up to the point where it is to be committed.
func (t *Tenure) prepare(ctx context.Context, applier Applier, events []eventstore.RecordedEvent, reordered bool, m *made) {
	if m.plan, m.err = newPlan(ctx, applier, events, reordered); m.err != nil {
		m.user = true
		return
	}
	if m.s, m.err = t.acquire(ctx); m.err != nil {
		return
	}
	first := &pgx.Batch{}
	first.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
	first.Queue(t.w.settings)
	m.plan.Load(first)
	begun := m.s.SendBatch(ctx, first)
	m.tx = begun.Tx()
	if m.err = begun.Close(); m.err != nil {
		return
	}
	m.last = &pgx.Batch{}
	m.err = m.plan.Apply(ctx, m.tx, m.last)
	m.user = true
}

// conclude sends the last effects with the fence and COMMIT.
func (t *Tenure) conclude(s *service.Conn, last *pgx.Batch, to Progress, c *parking.Changes) error {
	t.w.cfg.Probe(ProbeApplied)
	var n noting
	t.queueFence(last, to, c)
	queueChanges(last, c, &n)
	last.Queue("commit")
	if err := s.SendBatch(t.work, last).Close(); err != nil {
		return t.unnoted(t.rollback(s, err, false), n)
	}
	t.w.cfg.Probe(ProbeCommitted)
	t.noted(c)
	return nil
}

// unnoted makes of a failure to write down what is set aside something that is waited out.
func (t *Tenure) unnoted(err error, n noting) error {
	var failed *failedError
	if n.failed() && errors.As(err, &failed) {
		return fmt.Errorf("consumer: write down what %s sets aside: %w", t.w.spec.Ref, failed.err)
	}
	return err
}

func (t *Tenure) queueFence(b *pgx.Batch, to Progress, c *parking.Changes) {
	t.lease.current().QueueCommit(b, t.applied.floor, to.floor, t.applied.movesTo(to), c != nil && c.AddsOrRemovesKeys())
}

// move commits progress without events.
func (t *Tenure) move(to Progress) error { return t.commit(to, nil, func(*pgx.Batch) {}) }

// commit commits progress and changes together with what queue adds, in one round trip. The transaction is an explicit one
// because the role's default isolation may be any.
func (t *Tenure) commit(to Progress, c *parking.Changes, queue func(*pgx.Batch)) error {
	s, err := t.pool.AcquireShort(t.work)
	if err != nil {
		return t.unavailable(err)
	}
	defer s.Release()
	b := &pgx.Batch{}
	b.Queue("begin isolation level read committed read write")
	queue(b)
	var n noting
	t.queueFence(b, to, c)
	queueChanges(b, c, &n)
	b.Queue("commit")
	if err := s.SendBatch(t.work, b).Close(); err != nil {
		err = t.unnoted(t.rollback(s, err, false), n)
		var failed *failedError
		if errors.As(err, &failed) { // no event is to blame
			return fmt.Errorf("consumer: move %s to position %s: %w", t.w.spec.Ref, to.Floor(), failed.err)
		}
		return err
	}
	t.noted(c)
	t.committed(to)
	return nil
}

// rollback ends the transaction, so that its locks are gone before the next attempt, and judges what went wrong.
func (t *Tenure) rollback(s *service.Conn, cause error, handler bool) error {
	defer t.clear(s)
	return t.judge(cause, inspect(t.work, s.Conn, cause), handler)
}

// clear ends the transaction, if there is one.
func (t *Tenure) clear(s *service.Conn) {
	if s.Gone() {
		return
	}
	dead, state := connState(s.Conn)
	if !dead && state != 'I' {
		ctx, cancel := service.CleanupContext(t.work, s.PgConn())
		_, _ = s.Exec(ctx, "rollback") // when it fails the pool closes the connection, which ends the transaction too
		cancel()
	}
}

func (t *Tenure) unavailable(err error) error {
	if t.work.Err() != nil {
		return context.Cause(t.work)
	}
	return fmt.Errorf("consumer: connect for %s: %w", t.w.spec.Ref, err)
}
