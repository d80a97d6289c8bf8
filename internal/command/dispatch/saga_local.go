package dispatch

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/worker/staging"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Staging returns the means for a saga manager to execute commands in its own transactions, and to receive the results
// of calls from a dispatcher on the same bus.
func (s *SagaSender) Staging() *staging.Executor {
	var store staging.Store
	var readBack staging.ReadBack
	if rows, ok := s.rows.(staging.Outbox); ok {
		store = rows.Staging()
		readBack = rows.ReadBack(commands.Topic)
	}
	return &staging.Executor{
		Store: store, Route: inner.Of(s.bus).RouteInfo, ReadBack: readBack,
		Dispatch: func(ctx context.Context, c staging.Command) {
			// The saga learns the result from the command's stage. A dispatcher meets any error again, and reports it.
			_, _ = s.bus.Dispatch(ctx, bus.Command{
				ID: c.ID, Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Scope: sagaScope(c.Saga),
				ReplyTo: sagaReplies(c.Saga), Metadata: c.Metadata,
			})
		},
	}
}

// assumeSagaRows sets the rows of entries without a query, and reports whether it did. That is possible if all of them are
// calls that a manager in this process has committed during the lease term. Each row counts as read at that commit, so
// [maxSagaRowAge] applies. An undo or a second copy is never assumed, so its batch is read.
func (d *Dispatcher) assumeSagaRows(entries []*entry) bool {
	sentAt := make([]time.Time, len(entries))
	for i, e := range entries {
		if sent := inner.Of(d.bus).RouteInfo(e.command.Type).Sent; sent != nil {
			sentAt[i] = sent.Take(e.command.ID)
		}
	}
	s := d.scheduler.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, e := range entries {
		if s.leading == nil || e.claimed() || !sentAt[i].After(s.leading.tookOver) || time.Since(sentAt[i]) > maxSagaRowAge/2 {
			return false
		}
	}
	for i, e := range entries {
		c := e.command
		e.sagaRow = &sagaRow{state: "sent", command: bus.Command{ID: c.ID, Type: c.Type, Target: c.Target, ContentType: c.ContentType, Scope: c.Scope}}
		e.sagaReadAt = sentAt[i]
	}
	return true
}

// handResultToSaga passes the success of a call to a manager in this process, and reports whether the saga has committed
// it. The saga's row then records the result, so the command needs neither an operation nor a reply.
//
// A command that has failed before has an operation, and takes the usual path to finish it. So does a call whose result
// is omitted, because only a reply carries the reason.
func (s *scheduler) handResultToSaga(ctx context.Context, e *entry, res result) bool {
	if !e.fromSaga || res.state != bus.OperationDone || res.finalized || res.reason != "" || e.retry.failures > 0 {
		return false
	}
	route := inner.Of(s.bus).RouteInfo(e.command.Type).Receiver
	if route == nil {
		return false
	}
	receive := route.Load()
	if receive == nil {
		return false
	}
	defer s.lendWorker(e, res)()
	return (*receive)(ctx, stage.Result{
		Command: e.command.ID, ContentType: res.contentType, Data: res.value, Headers: e.command.Metadata.Headers,
	})
}

// maxLentResult is the largest result for whose commit no worker waits.
const maxLentResult = 16 << 10

// lendWorker lets another command start while a result waits for its saga's commit, and returns the function that ends
// this. Otherwise the workers would limit the number of results per commit, and all wait for it.
func (s *scheduler) lendWorker(e *entry, res result) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.uncommitted() >= s.resultRoom() || len(res.value) > maxLentResult {
		return func() {}
	}
	s.lent++
	e.turn.ticket.Answered = e.turn.answered
	reclaim := s.board.Lend(e.turn.ticket)
	s.schedule()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.lent--
		reclaim()
	}
}
