package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/instrument"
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
// process with different code.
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
	if err := d.checkHandover(ctx, e); err != nil {
		return result{}, err
	}
	if e.fromSaga {
		return d.runSagaCommand(ctx, e, e.budget)
	}
	return d.runAttempts(ctx, e, e.budget.timeout)
}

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
			if res.state == bus.OperationExpired && !c.PastDeadline(time.Now()) { // cancelled by an undo, or by a dispatcher that then crashed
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
		attempt++
		switch {
		case !time.Now().Before(deadline) || errors.Is(err, service.ErrAbandoned):
			reason := fmt.Sprintf("the command did not finish within %v: %v", limit.Round(time.Millisecond), err)
			return d.finalize(ctx, c, result{state: bus.OperationFailed, code: CodeTimeout, reason: reason})
		case attempt > d.cfg.Attempts:
			return d.finalize(ctx, c, result{state: bus.OperationFailed, code: CodeExhausted, reason: err.Error()})
		}
		// The second attempt follows at once and finds a refusal that a middleware hid. After a connection error it waits:
		// a server that is shutting down may still answer the ping.
		if attempt > 2 || consumer.IsOutage(err) {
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
