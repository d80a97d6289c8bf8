package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/outbox/commands"
)

const (
	// cancelGrace is how long a handler may take to return after its context ends.
	cancelGrace = 200 * time.Millisecond
	// settleTimeout limits one attempt to settle a command.
	settleTimeout = 5 * time.Second
)

var errFailed = errors.New("commands: the command failed")

// execute is [Dispatcher.runEntry] inside a span that continues the sender's trace.
func (d *Dispatcher) execute(ctx context.Context, e *entry) (result, error) {
	ctx, span := instrument.From(ctx).StartProcess(ctx, instrument.Destination{Name: commands.Topic}, &e.event)
	res, err := d.runEntry(ctx, e)
	if span.Recording() {
		failure := err
		if res.state == bus.OperationFailed {
			failure = errFailed
		}
		span.Set(slog.String("daybook.operation.state", string(res.state)))
		span.Finish(failure)
	}
	return res, err
}

// runEntry runs a command. After an error, the command is still unfinished. A [*handover] error means that it needs a
// process with different code, and errWaits that it needs another turn.
func (d *Dispatcher) runEntry(ctx context.Context, e *entry) (result, error) {
	if err := d.checkTenant(ctx, e, e.retry.failures > 0); err != nil {
		return result{}, err
	}
	if e.turn.cancelled {
		return d.cancel(ctx, e)
	}
	if e.decodeErr != nil {
		return d.finalize(ctx, e.command, invalidResult(e)) // another process may have decoded and run it
	}
	resent := e.sagaRow != nil && e.sagaRow.resent // another copy may have just succeeded
	if e.fromSaga && (resent || time.Since(e.sagaReadAt) > e.sagaRowAge()) {
		if err := d.loadSagaRows(ctx, []*entry{e}); err != nil {
			return result{}, err
		}
	}
	if err := d.checkHandover(ctx, e); errors.Is(err, errReturned) {
		return returnedResult(e), nil
	} else if err != nil {
		return result{}, err
	}
	if e.fromSaga {
		return d.runSagaCommand(ctx, e, e.budget)
	}
	return d.runAttempts(ctx, e, e.budget.timeout, handling.UndoStatus{})
}

// invalidResult returns the result of a command that cannot be decoded.
func invalidResult(e *entry) result {
	return result{state: bus.OperationFailed, code: commands.CodeInvalid, reason: e.decodeErr.Error(), finalized: true}
}

// runAttempts dispatches a command until it has a result, with the timeout limit. It returns an error if ctx ends, or if
// the command must wait or be handed over to newer code.
func (d *Dispatcher) runAttempts(ctx context.Context, e *entry, limit time.Duration, undone handling.UndoStatus) (result, error) {
	ctx = handling.With(ctx, handling.Command{Progress: &e.progress, Undone: undone})
	c := e.command
	if limit <= 0 {
		return d.finalize(ctx, c, result{
			state: bus.OperationFailed, code: commands.CodeTargetHung, reason: "an earlier command for the same target hung, so this one was not executed; send it again under a new key",
		})
	}
	if e.retry.usedUp {
		return d.finalizeAttempts(ctx, e, result{state: bus.OperationFailed, code: commands.CodeExhausted, reason: e.retry.reason}, nil)
	}
	var delay, outages backoff.Exponential
	deadline := time.Now().Add(limit - e.retry.spent)
	for admitted := e.turn.admitted; ctx.Err() == nil; admitted = admitted && !e.turn.limited {
		left := time.Until(deadline)
		if err := d.checkTimeline(ctx, e); err != nil {
			return result{}, err
		}
		deadline = time.Now().Add(left) // the check may have waited for the database
		late := isPast(c.Deadline)
		if !admitted && !late {
			return result{}, errWaits
		}
		reply, err := d.callHandler(ctx, c, e, time.Until(deadline))
		if ctx.Err() != nil {
			if !errors.Is(err, service.ErrAbandoned) {
				d.reportLate(lateReturnOf(e, reply, err, false))
			}
			return result{}, context.Cause(ctx)
		}
		if tenancy.IsPaused(err) || errors.Is(err, eventstore.ErrUnknownTenant) {
			if err := d.checkTenant(ctx, e, true); err != nil {
				return result{}, err
			} else if e.resumed = !e.resumed && e.tenant != ""; e.resumed { // the pause may have just ended
				continue
			}
		}
		e.lastError = err
		res, final := classify(reply, err)
		e.turn.answered = final && !late && !res.handlerSkipped && (res.state == bus.OperationDone || res.state == bus.OperationRefused)
		if !late {
			d.countAttempt(e, res, err)
		}
		panicked := res.state == bus.OperationFailed && res.code == commands.CodePanic
		if final && !(panicked && e.fromSaga) { // a saga's command is retried after a panic, so that a rollback saves its instance
			if res.state == bus.OperationExpired && !isPast(c.Deadline) { // cancelled by an undo, or by a dispatcher that then crashed
				res.state, res.code, res.reason, res.expiredEarlier = bus.OperationFailed, commands.CodeExhausted, "the command was cancelled earlier", true
			}
			if res.state == bus.OperationFailed {
				e.retry.failures++
			}
			if res.handlerSkipped || res.code == commands.CodePanic || res.code == commands.CodePermanent { // an earlier attempt or another process may have executed it
				return d.finalizeAttempts(ctx, e, res, err)
			}
			return res, nil
		}
		e.noteAttempt(res.effect)
		if panicked || errors.Is(err, service.ErrAbandoned) {
			e.noteAttempt(refusals.Possible)
		}
		if errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, eventstore.ErrUnknownType) && d.cfg.WaitForHandler > 0 {
			if err := d.handOverIfWaiting(ctx, d.unreadableHandover(e, err)); err != nil {
				return result{}, err
			}
		}
		called := inner.Of(d.bus).RouteInfo(c.Type).Call && sentinel.Marked[*sentinel.Failure](err) // the function may have reached its provider
		if errors.Is(err, eventstore.ErrTagsNotReady) && !late && !(called && e.policy.Attempts > 0) {
			return result{}, d.waitForTags(e, err)
		}
		outage := d.waitIfUnavailable(ctx, err, &outages)
		if outage { // the timeout starts again, and only a call's attempt counts
			deadline, e.retry.spent = time.Now().Add(limit), 0
			if !called || ctx.Err() != nil {
				continue
			}
		}
		timedOut := !time.Now().Before(deadline) || errors.Is(err, service.ErrAbandoned)
		restricted := !late && !outage && isFault(err) && !d.scheduler.Load().countFailure(e)
		next := d.judgeFailure(e, err, timedOut, late, restricted)
		if d.outlastsOutages(e) {
			deadline = time.Now().Add(limit)
		} else {
			e.retry.spent = limit - time.Until(deadline)
		}
		switch {
		case next == giveUp && timedOut:
			reason := fmt.Sprintf("the command did not finish within %v: %v", limit.Round(time.Millisecond), err)
			return d.finalizeAttempts(ctx, e, result{state: bus.OperationFailed, code: commands.CodeTimeout, reason: reason}, err)
		case next == giveUp && panicked:
			return d.finalizeAttempts(ctx, e, res, err)
		case next == giveUp:
			return d.finalizeAttempts(ctx, e, result{state: bus.OperationFailed, code: commands.CodeExhausted, reason: err.Error()}, err)
		case next == retryLater:
			d.logRetry(e)
			return result{}, errWaits
		case next == retryShortly:
			delay.Sleep(ctx)
		}
		if err := d.checkTenant(ctx, e, false); errors.Is(err, errPaused) {
			return result{}, err
		}
	}
	return result{}, context.Cause(ctx)
}

// dispatchFunc passes a command to the bus. The fence is nil if the call only settles the command.
type dispatchFunc func(context.Context, bus.Command, keydetail.Fence) (bus.Reply, error)

// callBus calls dispatch with a timeout. The number of concurrent calls, including abandoned ones, is bounded. A
// timeout that was caused by a lock on the store is returned as an outage.
//
// e is the command's entry, or nil if the call only settles the command. If the call of an entry is abandoned, its late
// return is reported.
func (d *Dispatcher) callBus(ctx context.Context, c bus.Command, e *entry, timeout time.Duration, dispatch dispatchFunc) (bus.Reply, error) {
	var reply bus.Reply
	var dispatchErr error
	var decided atomic.Bool // set by the handler's return or by its abandonment, whichever is first
	began, label, locks := time.Now(), callLabel{c.Type, c.ID, e}, d.locks.Watch(ctx, timeout)
	c.ID = wire.SenderID(tenancy.Worker(ctx), c)
	err := d.calls.Call(ctx, label, timeout, func(ctx context.Context) error {
		select {
		case d.slots <- struct{}{}:
			defer func() { <-d.slots }()
		case <-ctx.Done():
			return ctx.Err()
		}
		var fence keydetail.Fence
		if e != nil {
			var returned atomic.Bool
			defer returned.Store(true)
			fence = d.fenceWrites(e, &returned)
		}
		reply, dispatchErr = dispatch(ctx, c, fence)
		reply.Result = d.encodeForSaga(c, reply.Result)
		if abandoned := decided.Swap(true); abandoned && e != nil {
			d.reportLate(lateReturnOf(e, reply, dispatchErr, true))
		}
		return dispatchErr
	})
	if errors.Is(err, service.ErrAbandoned) {
		if returned := decided.Swap(true); returned {
			err = dispatchErr
		}
	}
	err = locks.Stop(ctx, err)
	if errors.Is(err, service.ErrAbandoned) {
		d.log.Warn("command handler abandoned: it ignores the end of its context and is still running", "type", c.Type, "id", label.id, "since", began)
		return bus.Reply{}, err
	}
	return reply, err
}

// callLabel identifies a command in health reports.
type callLabel struct {
	commandType string
	id          uuid.UUID
	entry       *entry // nil if the call only settles the command
}

func (l callLabel) String() string { return fmt.Sprintf("%q %s", l.commandType, l.id) }

// waitIfUnavailable waits and returns true if err is due to load shedding, unavailable encryption keys or a database
// outage. It also returns true if ctx ends. It does not wait if a handler cannot reach another service.
//
// The caller keeps delay between calls, because the ping may succeed while the command cannot: a full disk accepts some
// writes.
func (d *Dispatcher) waitIfUnavailable(ctx context.Context, err error, delay *backoff.Exponential) bool {
	if overloaded, ok := errors.AsType[*admission.OverloadedError](err); ok {
		backoff.Sleep(ctx, max(overloaded.RetryAfter, backoff.DefaultMin))
		return true
	}
	if errors.Is(err, personal.ErrUnavailable) {
		d.trackOutage(err)
		defer d.trackOutage(nil)
		backoff.Sleep(ctx, time.Second)
		return true
	}
	if errors.Is(err, service.ErrAbandoned) || !d.conns.ConfirmOutage(ctx, err) && d.ping(ctx) == nil {
		return false
	}
	d.trackOutage(err)
	defer d.trackOutage(nil)
	for delay.Sleep(ctx) && d.ping(ctx) != nil {
	}
	return true
}

// ping checks that the database accepts writes. It rolls its own write back.
func (d *Dispatcher) ping(ctx context.Context) error {
	return d.db.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { // a busy pool is not an outage
		ctx, cancel := d.latency.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := conn.Exec(ctx, d.expand(pingSQL))
		if err != nil {
			_, _ = conn.Exec(ctx, "ROLLBACK") // if this fails too, the pool closes the connection
		}
		return err
	})
}

const pingSQL = `
BEGIN ISOLATION LEVEL READ COMMITTED;
UPDATE {schema}.operations SET revision = revision WHERE false;
INSERT INTO {schema}.operations (id, scope, type) VALUES (gen_random_uuid(), '', 'ping');
ROLLBACK`

// trackOutage records for Health that a command has started to wait because of err. A nil err records that it has
// stopped waiting.
func (d *Dispatcher) trackOutage(err error) {
	d.timeline.noteOutage()
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.waiting--
		return
	}
	if d.waiting++; d.waiting == 1 {
		d.outageErr, d.outageSince = err, time.Now()
		d.log.Warn("commands are waiting for the database", "reason", err.Error())
	}
}
