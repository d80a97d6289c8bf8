package dispatch

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// A handler can return after its command was given up, or was taken over by another process. Its external effects may
// then have followed the undo of its step. The process that ran the handler reports such a late return. It needs no
// lease for that: a success is final whoever stores it, and the report of any other return only repeats an undo.

// lateReturn is the result of a handler that the usual commit does not store.
type lateReturn struct {
	of     *entry
	result result
	// abandoned is set if the handler outlasted its context. Its success then replaces the command's failure. Otherwise
	// another process repeats the command, unless its saga step is over.
	abandoned bool
}

// unknownLateResult stands for every late return that is neither a success nor a refusal without an effect.
var unknownLateResult = result{state: bus.OperationFailed, reason: "its handler kept running, and may have had effects"}

// lateReturnOf returns the late return of a handler that has returned reply and err.
func lateReturnOf(e *entry, reply bus.Reply, err error, abandoned bool) lateReturn {
	res, final := classify(reply, err)
	if !final {
		res = unknownLateResult
	}
	return lateReturn{of: e, result: res, abandoned: abandoned}
}

// reportUncommitted reports the results that this process has lost the right to commit.
func (d *Dispatcher) reportUncommitted(finished []*entry) {
	for _, e := range finished {
		if e.result.state == bus.OperationDone || e.result.state == bus.OperationFailed || e.result.effect.NeedsUndo() {
			d.reportLate(lateReturn{of: e, result: *e.result})
		}
	}
}

// reportLate stores a late return in the background, unless it cannot matter. It retries while the dispatcher runs. An
// outage adds no reports beyond those of the handlers that were running, because no command starts during it.
func (d *Dispatcher) reportLate(late lateReturn) {
	e, succeeded := late.of, late.result.state == bus.OperationDone
	harmless := late.result.state == bus.OperationRefused || late.result.handlerSkipped || inner.Of(d.bus).RouteInfo(e.command.Type).Pure
	if harmless && !late.result.effect.NeedsUndo() || !e.fromSaga && !(succeeded && late.abandoned) {
		return
	}
	if !succeeded {
		late.result = unknownLateResult
	}
	d.reporting.Add(1)
	go func() {
		defer d.reporting.Add(-1)
		ctx := tenancy.AsWorker(context.Background(), e.tenant)
		var delay backoff.Exponential
		for failures := 0; ; delay.Sleep(ctx) {
			err := d.storeLate(ctx, d.lifecycle.DB(d.pool), late)
			if err == nil || !d.lifecycle.Running() { // Run has named the handler in its ShutdownError
				return
			}
			if !service.Unavailable(err) && !d.mayReopen(ctx, e.tenant, err) {
				failures++
			}
			if failures >= defaultAttempts {
				d.log.Error("the late return of a command's handler is not stored: check its external effects",
					"type", e.command.Type, "id", e.command.ID, "succeeded", succeeded, "error", err.Error())
				return
			}
		}
	}()
}

// mayReopen reports whether err is due to a move that has yet to decide which store serves the tenant.
func (d *Dispatcher) mayReopen(ctx context.Context, tenant string, err error) bool {
	if !tenancy.IsPaused(err) {
		return false
	}
	row, err := tenantsql.Table{DB: d.lifecycle.DB(d.pool), Schema: d.schema}.Get(ctx, tenant)
	return err == nil && row.State == tenancy.Leaving
}

// finishLateReports runs at shutdown. It reports the handlers that still run, because the process may exit before they
// return, and waits for all reports while they advance.
func (d *Dispatcher) finishLateReports(ctx context.Context) {
	for _, h := range d.calls.Hung() {
		if e := h.Label.entry; e != nil {
			d.reportLate(lateReturn{of: e, result: unknownLateResult})
		}
	}
	for left := d.reporting.Load(); left > 0; left = d.reporting.Load() {
		step, cancel := d.latency.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		for d.reporting.Load() >= left && backoff.Sleep(step, time.Millisecond) {
		}
		stalled := step.Err() != nil
		if cancel(); stalled {
			return
		}
	}
}

// storeLate makes one attempt to store a late return and its reply.
func (d *Dispatcher) storeLate(ctx context.Context, db *pgxpool.Pool, late lateReturn) error {
	ctx, cancel := context.WithTimeout(ctx, max(d.cfg.Lease, maxIdleInTx))
	defer cancel()
	// A worker may be using the original entry again.
	e := &entry{event: late.of.event, command: late.of.command, tenant: late.of.tenant, fromSaga: late.of.fromSaga, result: &late.result, late: true}
	replaces := late.abandoned && late.result.state == bus.OperationDone
	if !replaces {
		var over bool
		if err := db.QueryRow(ctx, d.expand(stepOverSQL), e.command.ID.String()).Scan(&over); err != nil || !over {
			return err // an undo has yet to start, so it follows the handler's effects
		}
	} else {
		var lost bool
		if err := db.QueryRow(ctx, d.expand(lostSQL), e.position()).Scan(&lost); err != nil || lost {
			return err // a failover has lost the command, and a new one may get its ID
		}
	}
	if err := d.sealLateResult(ctx, db, e); err != nil {
		return err
	}
	if e.fromSaga {
		e.result.code = flow.CodeLate
	}
	plan := newCommitPlan(d, []*entry{e})
	err := pgx.BeginTxFunc(ctx, db, shortTxOptions(d.cfg.Lease), func(tx pgx.Tx) error {
		if replaces {
			if err := plan.replaceFailure(ctx, tx, e.command.ID); err != nil {
				return err
			}
		}
		if e.fromSaga {
			plan.replies = plan.finished
		}
		if err := plan.sendReplies(ctx, tx); err != nil {
			return err
		}
		return tenantsql.CheckFrozen(ctx, tx, d.schema, e.tenant)
	})
	if err == nil {
		plan.Committed()
	}
	return err
}

// sealLateResult is [Dispatcher.makeStorable] for a dispatcher that may have stopped, and closed its connections.
func (d *Dispatcher) sealLateResult(ctx context.Context, db *pgxpool.Pool, e *entry) error {
	res := e.result
	if wire.MayBePersonal(res.contentType) && personal.IsMarked(res.value) {
		err := new(keyring.Finder).Seal(ctx, db, d.schema, personal.Payload{Data: &res.value, Owner: e.command.ID, Derived: true})
		if service.Unavailable(err) || errors.Is(err, personal.ErrUnavailable) {
			return err
		} else if err != nil {
			res.omitValue(err)
		}
	}
	return d.makeStorable(ctx, e, res)
}

// replaceFailure stores the plan's only result, a success, even if the command has failed or expired.
func (p *commitPlan) replaceFailure(ctx context.Context, tx pgx.Tx, id uuid.UUID) error {
	b := &pgx.Batch{}
	b.Queue(p.expand(reopenFailedSQL), id.String())
	b.Queue(p.unlessDeleted(p.sql.finish, p.finished), finishArgs(p.finished)...).Query(p.collectFinished)
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	return commandadmin.Admin{DB: tx, Schema: p.schema}.Release(ctx, id)
}

const (
	stepOverSQL     = `SELECT coalesce((SELECT c.closed FROM {schema}.saga_commands c WHERE c.command = $1::uuid), false)`
	lostSQL         = `SELECT $1::bigint <@ ANY (` + eventlog.SkippedSQL + `::int8range[])`
	reopenFailedSQL = `UPDATE {schema}.operations SET finished_at = NULL WHERE id = $1::uuid AND state IN ('failed', 'expired')`
)
