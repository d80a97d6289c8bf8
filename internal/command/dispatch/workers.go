package dispatch

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// errorPause is how long a command waits after the dispatcher itself has failed at it.
const errorPause = 250 * time.Millisecond

// start gives the first command of a chain a worker. The caller holds mu.
func (s *scheduler) start(e *entry, ticket fair.Ticket[*chain]) {
	var ctx context.Context
	ctx, e.stop = context.WithCancel(s.work)
	s.running[e] = struct{}{}
	if !e.claimed() {
		s.leading.started++
	}
	e.chain.since = time.Now()
	e.tried = true
	// A command without a handler reaches no provider, and no probe would ever let it through an open breaker.
	admitted := ticket.Line.Kind != queue.Check || s.lacks(e.command.Type) && !s.board.Paused[e.command.Type]
	e.turn = turn{
		lane: ticket.Line.Lane, ticket: &ticket, admitted: admitted, limited: ticket.Limited, claimed: e.claimed(), cancelled: e.cancelled,
	}
	if e.recheck {
		e.sagaReadAt = time.Time{}
	}
	e.recheck = false
	if !e.budget.hung {
		e.budget.through = s.lastPosition
	}
	if e.decodeErr == nil {
		e.began = e.chain.since
	}
	s.group.Go(func() {
		res, recorded, err := s.runTurn(tenancy.AsWorker(ctx, e.tenant), e)
		interrupted := ctx.Err() != nil
		s.mu.Lock()
		defer s.mu.Unlock()
		e.stop()
		e.stop = nil
		delete(s.running, e)
		if !e.claimed() {
			s.leading.started--
		}
		ticket.Answered = e.turn.answered
		s.board.Finish(ticket)
		s.wakeOwner(e)
		if e.turn.answered {
			s.recordSuccess(e, ticket.StartedAt)
		}
		if err == nil {
			s.finish(e, res, recorded)
		} else {
			s.postpone(e, err, interrupted)
		}
		s.schedule()
		if s.board.Starved {
			backoff.Wake(s.claims.wake)
		}
	})
}

// runTurn runs a command on its worker. recorded means that the result needs no operation.
func (s *scheduler) runTurn(ctx context.Context, e *entry) (res result, recorded bool, err error) {
	suspect := s.mayHaveKilled(e, sagaReaction) // first, because other commands use up the allowance during a slow call
	res, err = s.execute(ctx, e)
	if err == nil {
		err = s.makeStorable(ctx, e, &res)
	}
	if errors.Is(err, errGone) { // nothing may be stored for it
		return result{state: bus.OperationRefused, stored: true}, true, nil
	} else if err != nil {
		return result{}, false, err
	}
	s.logFailure(ctx, e, res)
	s.countResult(e, res)
	// After a crash the result goes to the reply consumer, which can isolate a reaction that kills the process.
	return res, !suspect && s.handResultToSaga(ctx, e, res), nil
}

func (d *Dispatcher) logFailure(ctx context.Context, e *entry, res result) {
	if res.state == bus.OperationFailed && !e.failureLogged {
		e.failureLogged = true
		instrument.From(ctx).QueueFailure(e.command.Type)
		d.log.Warn("a command failed", e.logAttributes("code", res.code, "reason", personal.Loggable(e.event.Data, res.reason))...)
	}
}

// finish passes a result to the next commit. The caller holds mu.
func (s *scheduler) finish(e *entry, res result, recorded bool) {
	e.result = &res
	e.recorded = recorded
	if !e.claimed() {
		s.trouble.noteResult(e)
	}
	e.budget = e.budget.after(res, time.Since(e.chain.since))
	// A result that is not stored could change in a rerun, so its key waits for the commit. So does that of a call that its
	// saga lacks, because an undo looks for it in the operation.
	if res.stored && (recorded || !e.fromSaga || res.contentType == "" || !inner.Of(s.bus).RouteInfo(e.command.Type).Call) {
		s.advance(e)
	}
	if recorded && res.stored && !e.claimed() && !e.toClaim {
		s.leading.handedOver++
		s.forget(e)
		return
	}
	s.finished = append(s.finished, e)
	s.resultBytes += len(res.value)
}

// postpone lets a command wait that has stopped with err. The caller holds mu.
func (s *scheduler) postpone(e *entry, err error, interrupted bool) {
	c := e.chain
	e.began = time.Time{}
	s.trouble.noteFailure(e)
	h, handedOver := errors.AsType[*handover](err)
	switch {
	case errors.Is(err, errWaits) && !e.toClaim:
		s.enqueue(c)
		return
	case errors.Is(err, errWaits), interrupted:
	case errors.Is(err, errPaused):
		e.turn.lane.Suspended = true
	case errors.Is(err, errUndoWaits):
		e.pause = undoPoll
	case handedOver:
		e.handover = h
		s.trouble.noteHandover(e, h)
	case e.claimed():
		e.pause = errorPause
		s.claims.runErr = err
	default:
		e.pause = errorPause
		s.leading.runErr = err
	}
	s.evict(c)
}

// recordFailure counts a failed attempt against the breaker and the budget of its lane. It reports whether they admit
// another attempt on the same worker.
func (s *scheduler) recordFailure(e *entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	lane, now := e.turn.lane, s.clock.now()
	if lane.Fail(e.event.PartitionKey, e.retry.failures == 0, now) {
		s.log.Warn("commands keep failing, so their circuit breaker has opened: one is tried per second until one succeeds; "+
			"if the provider has a quota, declare it with bus.Limit; if the type serves several receivers and only some are down, name them with bus.Receiver", laneAttributes(lane.Lane)...)
	}
	s.protectionChanged(lane)
	return lane.AdmitsRetry(now) && !e.turn.ticket.HasCeiling() && !s.board.Paused[lane.Type]
}

// recordSuccess reverses [scheduler.recordFailure]. The caller holds mu.
func (s *scheduler) recordSuccess(e *entry, started time.Time) {
	lane := e.turn.lane
	if lane.Open() {
		s.log.Info("a command has succeeded, so its circuit breaker has closed", laneAttributes(lane.Lane)...)
	}
	lane.Succeed(e.retry.failures == 0, started, s.clock.now())
	s.protectionChanged(lane)
}

func (s *scheduler) protectionChanged(lane *fair.Lane[*chain]) {
	if lane.Changed {
		s.claims.unprotected = true
		backoff.Wake(s.claims.wake)
	}
}

func laneAttributes(lane queue.Lane) []any {
	if lane.Tenant == "" {
		return []any{"type", lane.Type}
	}
	return []any{"type", lane.Type, "tenant", lane.Tenant}
}
