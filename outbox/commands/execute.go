package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/pg/outage"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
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
	ctx, span := instrument.From(ctx).StartProcess(ctx, instrument.Destination{Name: Topic}, &e.event)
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
	if e.decodeErr != nil {
		res := result{state: bus.OperationFailed, code: CodeInvalid, reason: e.decodeErr.Error(), finalized: true}
		if e.event.Version > 0 { // a misrouted event
			return res, nil
		}
		return d.finalize(ctx, e.command, res) // another process may have decoded and run it
	}
	if e.fromSaga && time.Since(e.sagaReadAt) > maxSagaRowAge {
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
	return d.runAttempts(ctx, e, e.budget.timeout)
}

// runAttempts dispatches a command until it has a result, with the timeout limit. It returns an error if ctx ends, or if
// the command must wait or be handed over to newer code.
func (d *Dispatcher) runAttempts(ctx context.Context, e *entry, limit time.Duration) (result, error) {
	c := e.command
	if limit <= 0 {
		return d.finalize(ctx, c, result{
			state: bus.OperationFailed, code: CodeTargetHung, reason: "an earlier command for the same target hung, so this one was not executed; send it again under a new key",
		})
	}
	if e.retry.usedUp {
		return d.finalize(ctx, c, result{state: bus.OperationFailed, code: CodeExhausted, reason: e.retry.reason})
	}
	var delay, outages backoff.Exponential
	deadline := time.Now().Add(limit - e.retry.spent)
	for admitted := e.admitted; ctx.Err() == nil; admitted = false {
		late := c.PastDeadline(time.Now())
		if e.limiter != nil && !admitted && !late {
			return result{}, errWaits
		}
		reply, err := d.callHandler(ctx, c, time.Until(deadline))
		if ctx.Err() != nil {
			return result{}, context.Cause(ctx)
		}
		if res, ok := classify(reply, err); ok {
			if res.state == bus.OperationExpired && !c.PastDeadline(time.Now()) { // cancelled by an undo, or by a dispatcher that then crashed
				res.state, res.code, res.reason, res.expiredEarlier = bus.OperationFailed, CodeExhausted, "the command was cancelled earlier", true
			}
			if res.state == bus.OperationFailed {
				e.retry.failures++
			}
			if res.handlerSkipped || res.code == CodePanic || res.code == CodePermanent { // an earlier attempt or another process may have executed it
				return d.finalize(ctx, c, res)
			}
			return res, nil
		}
		if errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, eventstore.ErrUnknownType) && d.cfg.WaitForHandler > 0 {
			if err := d.handOverIfWaiting(ctx, d.unreadableHandover(e, err)); err != nil {
				return result{}, err
			}
		}
		if errors.Is(err, eventstore.ErrTagsNotReady) && !late {
			return result{}, d.waitForTags(e, err)
		}
		if d.waitIfUnavailable(ctx, err, &outages) { // the attempt does not count, and the timeout starts again
			deadline, e.retry.spent = time.Now().Add(limit), 0
			continue
		}
		timedOut := !time.Now().Before(deadline) || errors.Is(err, service.ErrAbandoned)
		next := d.judgeFailure(e, err, timedOut, late)
		if d.outlastsOutages(e) {
			deadline = time.Now().Add(limit)
		} else {
			e.retry.spent = limit - time.Until(deadline)
		}
		switch {
		case next == giveUp && timedOut:
			reason := fmt.Sprintf("the command did not finish within %v: %v", limit.Round(time.Millisecond), err)
			return d.finalize(ctx, c, result{state: bus.OperationFailed, code: CodeTimeout, reason: reason})
		case next == giveUp:
			return d.finalize(ctx, c, result{state: bus.OperationFailed, code: CodeExhausted, reason: err.Error()})
		case next == retryLater:
			d.logRetry(e)
			return result{}, errWaits
		case next == retryShortly:
			delay.Sleep(ctx)
		}
	}
	return result{}, context.Cause(ctx)
}

// callBus calls dispatch with a timeout. The number of concurrent calls, including abandoned ones, is bounded. A
// timeout that was caused by a lock on the store is returned as an outage.
func (d *Dispatcher) callBus(ctx context.Context, c bus.Command, timeout time.Duration, dispatch func(context.Context, bus.Command) (bus.Reply, error)) (bus.Reply, error) {
	var reply bus.Reply
	began, locks := time.Now(), d.watchLocks(ctx, timeout)
	err := d.calls.Call(ctx, callLabel{c.Type, c.ID}, timeout, func(ctx context.Context) (err error) {
		select {
		case d.slots <- struct{}{}:
			defer func() { <-d.slots }()
		case <-ctx.Done():
			return ctx.Err()
		}
		reply, err = dispatch(ctx, c)
		return err
	})
	err = locks.stop(ctx, err)
	if errors.Is(err, service.ErrAbandoned) {
		d.log.Warn("command handler abandoned: it ignores the end of its context and is still running", "type", c.Type, "id", c.ID, "since", began)
		return bus.Reply{}, err
	}
	return reply, err
}

// callLabel identifies a command in health reports.
type callLabel struct {
	commandType string
	id          uuid.UUID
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
BEGIN;
UPDATE {schema}.operations SET revision = revision WHERE false;
INSERT INTO {schema}.operations (id, scope, type) VALUES (gen_random_uuid(), '', 'ping');
ROLLBACK`

// trackOutage records for Health that a command has started to wait because of err. A nil err records that it has
// stopped waiting.
func (d *Dispatcher) trackOutage(err error) {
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

// lockWatch finds out whether a call ran out of time because of another session's lock. It samples while the call runs,
// because a wait leaves no trace once it is cancelled. A call that ends within a quarter of its time costs no query.
type lockWatch struct {
	d        *Dispatcher
	deadline time.Time
	timer    *time.Timer
	cancel   context.CancelFunc
	done     chan struct{} // closed when sampling has ended, if it began

	tableLocked bool // a table of the store was locked against writes
	waited      bool // a session waited for a lock of any kind
}

// watchLocks starts to watch a call that may take timeout. The caller must call stop.
func (d *Dispatcher) watchLocks(ctx context.Context, timeout time.Duration) *lockWatch {
	w := &lockWatch{d: d, deadline: time.Now().Add(timeout), done: make(chan struct{})}
	ctx, w.cancel = context.WithCancel(ctx)
	w.timer = time.AfterFunc(timeout/4, func() {
		defer close(w.done)
		for w.sample(ctx); backoff.Sleep(ctx, max(timeout/8, backoff.DefaultMin)); {
			w.sample(ctx)
		}
	})
	return w
}

// stop ends the watch and returns err, marked as an outage if a lock explains the timeout.
//
// A locked table explains any timeout, since the call may have queued in this process behind a blocked call. Other lock
// waits count only if the timeout interrupted a statement of the store. Otherwise a slow handler would be excused by
// the sessions that wait for its locks.
func (w *lockWatch) stop(ctx context.Context, err error) error {
	w.cancel()
	if !w.timer.Stop() {
		<-w.done
	}
	if !errors.Is(err, context.DeadlineExceeded) || time.Now().Before(w.deadline) {
		return err
	}
	w.sample(ctx)
	if w.tableLocked || w.waited && outage.Interrupted(err) {
		return outage.Mark(fmt.Errorf("another session's lock blocks the store (see pg_locks): %w", err))
	}
	return err
}

// sample records the current locks. A failed query is no evidence of a lock, and is ignored.
func (w *lockWatch) sample(ctx context.Context) {
	ctx, cancel := w.d.latency.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var tableLocked, waited bool
	if w.d.conns.Background.QueryRow(ctx, locksSQL, w.d.schema).Scan(&tableLocked, &waited) == nil {
		w.tableLocked, w.waited = w.tableLocked || tableLocked, w.waited || waited
	}
}

// locksSQL includes table locks that are only requested, because writers queue behind them. A wait for a row names no
// database, so the session's other locks identify it.
const locksSQL = `
WITH l AS MATERIALIZED (SELECT * FROM pg_locks),
     here AS (SELECT * FROM l WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()))
SELECT EXISTS (SELECT FROM here JOIN pg_class c ON c.oid = here.relation JOIN pg_namespace n ON n.oid = c.relnamespace
                WHERE n.nspname = $1 AND here.locktype = 'relation'
                  AND here.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')),
       EXISTS (SELECT FROM l WHERE NOT granted AND pid IN (SELECT pid FROM here))`
