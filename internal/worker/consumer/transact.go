package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// transact applies events and commits the progress and the changes, in one transaction of two round trips: BEGIN with
// the plan's reads, then its writes with the fence and COMMIT. Handlers may run their own statements in between.
func (t *term) transact(ctx context.Context, events []eventstore.RecordedEvent, to Progress, c *parking.Changes) (err error) {
	if i := slices.IndexFunc(events, t.deferred); i >= 0 {
		return &failedError{index: i, kind: eventstore.Permanent, err: parking.ErrDeferred}
	}
	carried, err := t.readCarried(events)
	if err != nil {
		return err
	} else if events, err = carried.admit(events); err != nil {
		return err
	}
	spans, traced := t.w.startSpans(ctx, events)
	defer spans.end(&err)
	for {
		if err := t.transactWith(ctx, planInput{applier: t.w.spec.Applier, events: events, traced: traced}, to, c); !errors.Is(err, errUnfinished) {
			return err
		}
		if err := t.Held.Err(); err != nil {
			return err
		}
	}
}

// errUnfinished reports that a [Partial] plan has committed a part of its work.
var errUnfinished = errors.New("consumer: the events need another transaction")

func (t *term) transactWith(ctx context.Context, in planInput, to Progress, c *parking.Changes) error {
	reordered, ended := t.mayReorder(c, in.events), make(chan struct{})
	defer close(ended)
	in.ended = ended
	r, err := t.attempt(ctx, in.events, func(ctx context.Context, r *attemptResult) { t.prepare(ctx, in, reordered, r) })
	if err != nil {
		return err
	}
	if r.conn == nil {
		if r.fromApplier {
			return t.attemptError(r, t.planStatus(r.err), len(in.events))
		}
		return r.err
	}
	defer r.conn.Release()
	if r.err != nil {
		defer t.Rollback(r.conn)
		return t.attemptError(r, inspect(t.work, r.conn.Conn, r.err), len(in.events))
	}
	if p, ok := r.plan.(Partial); ok && p.Unfinished() {
		return cmp.Or(t.commitTx(r.conn, r.last, t.Applied(), nil), errUnfinished)
	}
	if err := t.commitTx(r.conn, r.last, to, c); err != nil {
		return err
	}
	if p, ok := r.plan.(Committed); ok {
		p.Committed()
	}
	return nil
}

// mayReorder reports whether a transaction with the changes c may apply events in another order than the log's. The order
// between tenants does not count.
func (t *term) mayReorder(c *parking.Changes, events []eventstore.RecordedEvent) bool {
	if _, stream := t.w.source.(Stream); stream || !t.Applied().Uniform() {
		return true
	}
	blocked := t.Blocked.Len() > 0 || c != nil && c.Added() > 0
	if !blocked || !t.setsAside {
		return blocked
	}
	c = cmp.Or(c, t.Blocked.Change())
	checked := map[string]bool{}
	for i := range events {
		tenant := tenancy.Of(&events[i].EventData)
		if !checked[tenant] && c.HoldsUp(tenant) {
			return true
		}
		checked[tenant] = true
	}
	return false
}

// planInput is the input for one attempt's [Plan].
type planInput struct {
	applier Applier
	events  []eventstore.RecordedEvent
	traced  []context.Context // for Spans
	ended   <-chan struct{}   // for Sole; nil if the transaction is shared
}

func (in planInput) newPlan(ctx context.Context, reordered bool) (Plan, error) {
	plan, err := in.applier.Plan(ctx, in.events)
	if err != nil {
		return nil, err
	}
	if p, ok := plan.(OrderSensitive); ok && reordered {
		p.ExpectReordering()
	}
	if p, ok := plan.(Sole); ok && in.ended != nil {
		p.OwnsTransaction(in.ended)
	}
	if p, ok := plan.(tracedPlan); ok {
		p.setSpans(in.traced)
	}
	return plan, nil
}

// prepare does the work of an attempt up to its commit.
func (t *term) prepare(ctx context.Context, in planInput, reordered bool, r *attemptResult) {
	if r.plan, r.err = in.newPlan(ctx, reordered); r.err != nil {
		r.fromApplier = true
		return
	}
	if r.conn, r.err = t.acquireConn(ctx); r.err != nil {
		return
	}
	first := t.beginBatch()
	r.plan.Load(first)
	begun := r.conn.SendBatch(ctx, first)
	tx := begun.Tx()
	if r.err = begun.Close(); r.err != nil {
		return
	}
	r.last = &pgx.Batch{}
	r.err, r.fromApplier = r.plan.Apply(ctx, tx, r.last), true
}

// acquireConn returns a connection for the Applier. An Applier without a timeout runs no user code in its transaction,
// so it may use the connections for short work.
func (t *term) acquireConn(ctx context.Context) (*service.Conn, error) {
	acquire := t.Pool.Acquire
	if t.w.cfg.Timeout == 0 {
		acquire = t.Pool.AcquireShort
	}
	conn, err := acquire(ctx)
	if err != nil {
		return nil, t.ConnectError(err)
	}
	return conn, nil
}

func (t *term) beginBatch() *pgx.Batch {
	b := &pgx.Batch{}
	b.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
	b.Queue(t.w.settingsSQL).Query(t.checkTimeline)
	return b
}

// checkTimeline reads the row of [settingsSQL]. After a failover the events in memory may be lost, and the fence of the
// commit would come too late for a handler's other effects.
func (t *term) checkTimeline(rows pgx.Rows) error {
	if !rows.Next() {
		return rows.Err()
	}
	var timeline int64
	targets := make([]any, len(rows.RawValues()))
	targets[0] = &timeline
	if err := rows.Scan(targets...); err != nil {
		return err
	}
	if timeline != t.Timeline {
		return lease.ErrFailover
	}
	return nil
}

// commitTx sends the last statements of a transaction with the fence, the changes and COMMIT.
func (t *term) commitTx(conn *service.Conn, last *pgx.Batch, to Progress, c *parking.Changes) error {
	t.Config.Probe(ProbeApplied)
	t.QueueCommit(last, to, c)
	if err := conn.SendBatch(t.work, last).Close(); err != nil {
		err = t.statementError(conn, err)
		if failed, ok := errors.AsType[*failedError](err); ok && c.WriteFailed() {
			return t.ChangesError(failed.err)
		}
		return err
	}
	t.Config.Probe(ProbeCommitted)
	t.ChangesCommitted(c)
	return nil
}

// statementError classifies the failure of a batch that the worker has sent, and rolls back its transaction.
func (t *term) statementError(conn *service.Conn, err error) error {
	defer t.Rollback(conn)
	return t.classifyError(err, inspect(t.work, conn.Conn, err), false)
}

// settingsSQL returns the first statement of each transaction. It limits how long a frozen process can hold locks.
// Handlers get all of Config.Timeout, in or between statements; the advisory lock lets [lease.Term.Evict] act sooner.
// lock_timeout is shorter than statement_timeout, so that waiting for a lock is not mistaken for a slow statement.
func settingsSQL(spec Spec, cfg Config) string {
	leaseMillis := cfg.LeaseOrDefault().Milliseconds()
	limit := min(leaseMillis+cfg.Timeout.Milliseconds(), math.MaxInt32)
	sql := fmt.Sprintf("SELECT %s, set_config('idle_in_transaction_session_timeout', '%d', true), set_config('statement_timeout', '%d', true), "+
		"set_config('lock_timeout', '%d', true), %s, pg_try_advisory_xact_lock_shared(%d)",
		pgsql.Expand(eventlog.TimelineSQL, spec.Store), limit, limit, max(leaseMillis/2, 1), pgsql.NoTransactionTimeoutSQL, lease.LockKey(registry.Ref(spec.Ref), spec.Segment))
	if spec.Applier.Relaxed() {
		// Only views are relaxed. Their statements must use indexes even if a table was analysed while empty. Planning
		// them for each batch would take longer than running them.
		sql += ", set_config('synchronous_commit', 'off', true), " + pgsql.IndexScansSQL + ", " + pgsql.GenericPlansSQL
	}
	return sql
}
