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
	// linger is how long a handler whose context has ended may take to notice.
	linger = 200 * time.Millisecond
	// sealPatience bounds one attempt to end a command for good.
	sealPatience = 5 * time.Second
)

// carryOut runs a command until it has come to an end, for as long as limit. The error is that of ctx, or that of
// leaving the command to newer code.
func (d *Dispatcher) carryOut(ctx context.Context, e *entry, limit time.Duration) (verdict, error) {
	c := e.command
	if limit <= 0 {
		return d.seal(ctx, c, verdict{
			state: bus.OperationFailed, code: CodeTargetHung, reason: "a command before it for the same target hung; it was not carried out, and may be sent again under a new key",
		})
	}
	var delay, outages backoff.Exponential
	end := time.Now().Add(limit)
	for attempt := 1; ctx.Err() == nil; {
		reply, err := d.call(ctx, c, time.Until(end), d.dispatch)
		if ctx.Err() != nil {
			return verdict{}, context.Cause(ctx)
		}
		if v, ok := final(reply, err); ok {
			if v.state == bus.OperationExpired && !c.PastDeadline(time.Now()) { // before a crash, by giveUp
				v.state, v.code, v.reason, v.ended = bus.OperationFailed, CodeExhausted, "it was given up before", true
			}
			if v.unheard || v.code == CodePanic { // it may have taken effect before, or another attempt of it
				return d.seal(ctx, c, v)
			}
			return v, nil
		}
		if errors.Is(err, eventstore.ErrNewerVersion) || errors.Is(err, eventstore.ErrUnknownType) && d.cfg.WaitForHandler > 0 {
			if err := d.leave(ctx, d.unreadable(e, err)); err != nil {
				return verdict{}, err
			}
		}
		if d.waitOut(ctx, err, &outages) { // the attempt does not count, and the timeout starts again
			end = time.Now().Add(limit)
			continue
		}
		late := !time.Now().Before(end)
		if attempt++; attempt > d.cfg.Attempts || errors.Is(err, service.ErrAbandoned) || late {
			return d.giveUp(ctx, c, err, limit, late)
		}
		// The second attempt follows at once and finds a refusal that a middleware hid. After a connection error it waits:
		// a server that is shutting down may still answer the ping.
		if attempt > 2 || consumer.IsOutage(err) {
			delay.Sleep(ctx)
		}
	}
	return verdict{}, context.Cause(ctx)
}

// giveUp ends a command that cannot be carried out.
func (d *Dispatcher) giveUp(ctx context.Context, c bus.Command, cause error, limit time.Duration, late bool) (verdict, error) {
	v := verdict{state: bus.OperationFailed, code: CodeExhausted, reason: cause.Error()}
	if late || errors.Is(cause, service.ErrAbandoned) {
		v.code, v.reason = CodeTimeout, fmt.Sprintf("it did not end within %v: %v", limit.Round(time.Millisecond), cause)
	}
	return d.seal(ctx, c, v)
}

// seal ends a command as v says, in a way that whatever of it is still under way takes no effect: it is sent once more, with
// a deadline that has passed. Then either its end is stored under its key, and nothing else can be, or it had succeeded or
// been refused before, and that is what counts.
func (d *Dispatcher) seal(ctx context.Context, c bus.Command, v verdict) (verdict, error) {
	s, err := d.settle(ctx, c)
	if err != nil {
		return verdict{}, err
	}
	found := s.verdict
	v.sealed = true
	switch {
	case s.ok && found.state == bus.OperationExpired && v.code != CodePanic && c.PastDeadline(time.Now()):
		return found, nil // its own deadline had passed meanwhile, and it had not taken effect
	case s.ok && (found.state == bus.OperationDone || found.stored && found.state == bus.OperationRefused):
		return found, nil
	case s.ok && found.code != CodePanic:
		return v, nil
	case s.ok, errors.Is(s.err, service.ErrAbandoned): // there is an outcome, which its handler does not bring
		v.reason += "; how it ended is stored under its key"
		return v, nil
	}
	d.log.Warn("a command that failed could not be ended for good: should its handler still be at work, it may yet take effect",
		"type", c.Type, "id", c.ID, "error", s.err)
	return v, nil
}

// settled is what a command came to that was sent with a deadline that has passed.
type settled struct {
	verdict verdict
	ok      bool  // the verdict is one
	stored  bool  // there is an outcome under its key, and it can have no other
	err     error // of the last attempt, if any
}

// settle sends a command with a deadline that has passed, until there is an answer, as often as Config.Attempts allows. The
// error is that of ctx.
func (d *Dispatcher) settle(ctx context.Context, c bus.Command) (settled, error) {
	c.Deadline = instrument.SettleDeadline()
	s, err := d.retrySettle(ctx, func() (settled, bool) {
		reply, err := d.call(ctx, c, d.latency.Extend(sealPatience), d.dispatch)
		hung := errors.Is(err, service.ErrAbandoned)
		s := settled{err: err, stored: reply.Settled || hung}
		s.verdict, s.ok = final(reply, err)
		return s, s.ok || hung
	})
	if !s.verdict.unheard {
		return s, err
	}
	return d.retrySettle(ctx, func() (settled, bool) {
		byKey := d.settleUnheard(ctx, c, s.verdict)
		return byKey, byKey.ok
	})
}

// retrySettle repeats try until it is done or has failed Config.Attempts times. Outages do not count.
func (d *Dispatcher) retrySettle(ctx context.Context, try func() (s settled, done bool)) (settled, error) {
	var outages backoff.Exponential
	for attempt := 1; ctx.Err() == nil; {
		s, done := try()
		if ctx.Err() != nil || !done && d.waitOut(ctx, s.err, &outages) {
			continue
		}
		if attempt++; done || attempt > d.cfg.Attempts {
			return s, nil
		}
		backoff.Sleep(ctx, backoff.DefaultMin)
	}
	return settled{}, context.Cause(ctx)
}

// waitOut waits and returns true if err is due to load shedding, unavailable keys or a database outage. It also returns
// true if ctx ends. A handler that cannot reach another service is not waited for.
//
// The caller keeps delay between calls, because the ping may succeed while the command cannot: a full disk takes some writes.
func (d *Dispatcher) waitOut(ctx context.Context, err error, delay *backoff.Exponential) bool {
	if overloaded, ok := errors.AsType[*admission.OverloadedError](err); ok {
		backoff.Sleep(ctx, max(overloaded.RetryAfter, backoff.DefaultMin))
		return true
	}
	if errors.Is(err, personal.ErrUnavailable) {
		d.waits(err)
		defer d.waits(nil)
		backoff.Sleep(ctx, time.Second)
		return true
	}
	if errors.Is(err, service.ErrAbandoned) || !d.conns.ConfirmOutage(ctx, err) && d.ping(ctx) == nil {
		return false
	}
	d.waits(err)
	defer d.waits(nil)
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

// call passes a command to dispatch, which may take timeout. The number of calls, abandoned ones included, is bounded.
// A timeout that a lock on the store has caused is returned as an outage.
func (d *Dispatcher) call(ctx context.Context, c bus.Command, timeout time.Duration, dispatch func(context.Context, bus.Command) (bus.Reply, error)) (bus.Reply, error) {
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
	err = locks.end(ctx, err)
	if errors.Is(err, service.ErrAbandoned) {
		d.log.Warn("a handler ignores the end of its context and still runs; what it does takes no effect any more", "type", c.Type, "id", c.ID, "since", began)
		return bus.Reply{}, err
	}
	return reply, err
}

// callLabel identifies a command in health reports.
type callLabel struct {
	kind string
	id   uuid.UUID
}

func (l callLabel) String() string { return fmt.Sprintf("%q %s", l.kind, l.id) }
