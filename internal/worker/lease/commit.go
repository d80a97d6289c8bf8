package lease

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// IsFenced reports whether commit_batch has rejected a commit, because another worker has taken over (DB002) or the
// checkpoint has moved (DB003).
func IsFenced(err error) bool { return pgsql.Is(err, "DB002", "DB003") }

// Commit commits the statements that queue adds, the progress and the changes, in one transaction of one round trip.
// c and queue may be nil. If another worker has taken over, nothing is committed and the error is [ErrLost].
func (t *Term) Commit(to Progress, c *parking.Changes, queue func(*pgx.Batch)) error {
	conn, err := t.Pool.AcquireShort(t.Work)
	if err != nil {
		return t.ConnectError(err)
	}
	defer conn.Release()
	b := &pgx.Batch{}
	b.Queue("begin isolation level read committed read write") // the role's default isolation may differ
	if queue != nil {
		queue(b)
	}
	t.QueueCommit(b, to, c)
	if err := conn.SendBatch(t.Work, b).Close(); err != nil {
		defer t.Rollback(conn)
		switch {
		case t.Work.Err() != nil:
			return context.Cause(t.Work)
		case IsFenced(err):
			return fmt.Errorf("%w: %v", ErrLost, err)
		case c.WriteFailed():
			return t.ChangesError(err)
		}
		return fmt.Errorf("consumer: move %s to position %s: %w", t.lease.Ref, to.Floor(), err)
	}
	t.ChangesCommitted(c)
	t.SetApplied(to)
	return nil
}

// TryAdvance moves the checkpoint past messages that had no effect, in one statement with other workers. The commit is
// not durable, so the source must be able to deliver them again. If TryAdvance reports false, use [Term.Commit].
func (t *Term) TryAdvance(to Progress) bool {
	if !t.applied.Uniform() || !to.Uniform() || !t.tryBatched(registry.Advance, to) {
		return false
	}
	t.SetApplied(to)
	return true
}

// QueueCommit ends a transaction of the caller: it queues the fence, the changes and COMMIT. The changes follow the
// fence because it locks the segment, which operators also lock first. After the commit, call [Term.ChangesCommitted]
// and [Term.SetApplied].
func (t *Term) QueueCommit(b *pgx.Batch, to Progress, c *parking.Changes) {
	t.currentLease().QueueCommit(b, t.applied.floor, to.floor, t.applied.movesTo(to), c.AddsOrRemovesKeys())
	if !c.Empty() {
		c.Queue(b)
	}
	b.Queue("commit")
}

// currentLease returns the lease with the current revision of the blocked keys, which the fence checks.
func (t *Term) currentLease() registry.Lease {
	current := t.lease
	current.ParkedRev = t.parkedRev
	return current
}

// ChangesCommitted applies committed changes to the blocked keys and reports them. c may be nil.
func (t *Term) ChangesCommitted(c *parking.Changes) {
	if c.Empty() {
		return
	}
	if c.AddsOrRemovesKeys() {
		t.parkedRev++
	}
	c.Committed(t.Retrier.Now())
	t.Config.limiter.LogChanges(t.w.log, c)
	if c.Altered() {
		t.reportBlocked()
	}
}

// SetApplied records the progress of a commit.
func (t *Term) SetApplied(to Progress) {
	t.applied = to
	t.Pace.SetStored(to.floor)
	t.w.setApplied(to)
	t.w.failures.Succeed()
	t.resetBackoff()
	if t.OnCommit != nil { // last, so that a waiter that it wakes finds the status current
		t.OnCommit()
	}
}

// SetIdle records that the worker has read its source and has nothing to do, which ends a failure. Any goroutine may
// call it.
func (t *Term) SetIdle() { t.w.failures.Idle() }

// Rollback ends the transaction of conn, if it has one, so that its locks are gone before the next attempt.
func (t *Term) Rollback(conn *service.Conn) {
	if conn.Gone() || conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return
	}
	ctx, cancel := service.CleanupContext(t.Work, conn.PgConn())
	defer cancel()
	_, _ = conn.Exec(ctx, "rollback") // on failure the pool closes the connection, which also ends the transaction
}

// ConnectError describes a failure to acquire a connection, or returns the reason why Work has ended.
func (t *Term) ConnectError(err error) error {
	if t.Work.Err() != nil {
		return context.Cause(t.Work)
	}
	return fmt.Errorf("consumer: connect for %s: %w", t.lease.Ref, err)
}

// ChangesError describes a failure for which [parking.Changes.WriteFailed] is true.
func (t *Term) ChangesError(err error) error {
	return fmt.Errorf("consumer: store the blocked keys of %s: %w", t.lease.Ref, err)
}
