package commands

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/instrument"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// cancelGrace is how long a handler may take to return after its context ends.
	cancelGrace = 200 * time.Millisecond
	// settleTimeout limits one attempt to settle a command.
	settleTimeout = 5 * time.Second
)

// runAttempts dispatches a command until it has a result, for at most limit. It returns an error if ctx ends or the
// command must be handed over to newer code.
func (d *Dispatcher) runAttempts(ctx context.Context, e *entry, limit time.Duration) (result, error) {
	c := e.command
	if limit <= 0 {
		return d.finalize(ctx, c, result{
			state: bus.OperationFailed, code: CodeTargetHung, reason: "an earlier command for the same target hung, so this one was not executed; send it again under a new key",
		})
	}
	var delay, outages backoff.Exponential
	deadline := time.Now().Add(limit)
	for attempt := 1; ctx.Err() == nil; {
		reply, err := d.callBus(ctx, c, time.Until(deadline), d.dispatch)
		if ctx.Err() != nil {
			return result{}, context.Cause(ctx)
		}
		if res, ok := classify(reply, err); ok {
			if res.state == bus.OperationExpired && !c.PastDeadline(time.Now()) { // cancelled by an undo, or by giveUp before a crash
				res.state, res.code, res.reason, res.expiredEarlier = bus.OperationFailed, CodeExhausted, "the command was cancelled earlier", true
			}
			if res.handlerSkipped || res.code == CodePanic { // an earlier attempt or another process may have executed it
				return d.finalize(ctx, c, res)
			}
			return res, nil
		}
		if errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, eventstore.ErrUnknownType) && d.cfg.WaitForHandler > 0 {
			if err := d.handOverIfWaiting(ctx, d.unreadableHandover(e, err)); err != nil {
				return result{}, err
			}
		}
		if d.waitIfUnavailable(ctx, err, &outages) { // the attempt does not count, and the timeout starts again
			deadline = time.Now().Add(limit)
			continue
		}
		timedOut := !time.Now().Before(deadline)
		if attempt++; attempt > d.cfg.Attempts || errors.Is(err, service.ErrAbandoned) || timedOut {
			return d.giveUp(ctx, c, err, limit, timedOut)
		}
		// The second attempt follows at once and finds a refusal that a middleware hid. After a connection error it waits:
		// a server that is shutting down may still answer the ping.
		if attempt > 2 || consumer.IsOutage(err) {
			delay.Sleep(ctx)
		}
	}
	return result{}, context.Cause(ctx)
}

// giveUp fails a command that has used up its attempts or its time.
func (d *Dispatcher) giveUp(ctx context.Context, c bus.Command, cause error, limit time.Duration, timedOut bool) (result, error) {
	res := result{state: bus.OperationFailed, code: CodeExhausted, reason: cause.Error()}
	if timedOut || errors.Is(cause, service.ErrAbandoned) {
		res.code, res.reason = CodeTimeout, fmt.Sprintf("the command did not finish within %v: %v", limit.Round(time.Millisecond), cause)
	}
	return d.finalize(ctx, c, res)
}

// finalize makes res irrevocable by settling the command, so that no attempt still in flight can take effect. If the
// command turns out to have succeeded or been refused, finalize returns that result instead.
func (d *Dispatcher) finalize(ctx context.Context, c bus.Command, res result) (result, error) {
	s, err := d.settle(ctx, c)
	if err != nil {
		return result{}, err
	}
	found := s.result
	res.finalized = true
	switch {
	case s.ok && found.state == bus.OperationExpired && res.code != CodePanic && c.PastDeadline(time.Now()):
		return found, nil // the command's own deadline passed before it took effect
	case s.ok && (found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused):
		return found, nil
	case s.ok && found.code != CodePanic:
		return res, nil
	case s.ok, errors.Is(s.err, service.ErrAbandoned): // an outcome is stored, but the handler panics or hangs
		res.reason += "; the outcome is stored under its idempotency key"
		return res, nil
	}
	d.log.Warn("cancelling a failed command did not succeed; it may still take effect if its handler is running",
		"type", c.Type, "id", c.ID, "error", s.err)
	return res, nil
}

// settlement is the result of settle.
type settlement struct {
	result result
	ok     bool  // result is valid
	stored bool  // a final outcome is stored under the command's key
	err    error // of the last attempt, if any
}

// settle cancels a command unless it already has an outcome. It dispatches the command with an expired deadline, so
// bus.Idempotent either stores the expiry under the command's key or returns the earlier outcome. It tries up to
// Config.Attempts times, and returns an error only if ctx ends.
func (d *Dispatcher) settle(ctx context.Context, c bus.Command) (settlement, error) {
	c.Deadline = instrument.SettleDeadline()
	s, err := d.retrySettle(ctx, func() (settlement, bool) {
		reply, err := d.callBus(ctx, c, d.latency.Extend(settleTimeout), d.dispatch)
		hung := errors.Is(err, service.ErrAbandoned)
		s := settlement{err: err, stored: reply.Settled || hung}
		s.result, s.ok = classify(reply, err)
		return s, s.ok || hung
	})
	if !s.result.handlerSkipped {
		return s, err
	}
	return d.retrySettle(ctx, func() (settlement, bool) {
		byKey := d.settleByKey(ctx, c, s.result)
		return byKey, byKey.ok
	})
}

// retrySettle repeats try until it is done or has failed Config.Attempts times. Outages do not count.
func (d *Dispatcher) retrySettle(ctx context.Context, try func() (s settlement, done bool)) (settlement, error) {
	var outages backoff.Exponential
	for attempt := 1; ctx.Err() == nil; {
		s, done := try()
		if ctx.Err() != nil || !done && d.waitIfUnavailable(ctx, s.err, &outages) {
			continue
		}
		if attempt++; done || attempt > d.cfg.Attempts {
			return s, nil
		}
		backoff.Sleep(ctx, backoff.DefaultMin)
	}
	return settlement{}, context.Cause(ctx)
}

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
