package commands

import (
	"context"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// Staging returns the means for a saga manager to execute commands in its own transactions, and to receive the results
// of calls from a dispatcher on the same bus. It exists for package saga; applications do not need it.
func (s *SagaSender) Staging() *staging.Executor {
	var store staging.Store
	if rows, ok := s.rows.(interface{ Staging() staging.Store }); ok {
		store = rows.Staging()
	}
	return &staging.Executor{
		Store: store, Route: s.bus.RouteInfo,
		Dispatch: func(ctx context.Context, c staging.Command) {
			// The saga learns the result from the command's stage. A dispatcher meets any error again, and reports it.
			_, _ = s.bus.Dispatch(ctx, bus.Command{
				ID: c.ID, Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Scope: sagaScope(c.Saga),
				ReplyTo: sagaReplies(c.Saga), Metadata: c.Metadata,
			})
		},
	}
}

// handResultToSaga passes the success of a call to a manager in this process, and reports whether the saga has committed
// it. The saga's row then records the result, so the command needs neither an operation nor a reply.
//
// A command that has failed before has an operation, and takes the usual path to finish it. So does a call whose result
// is omitted, because only a reply carries the reason.
func (d *Dispatcher) handResultToSaga(ctx context.Context, e *entry, res result) bool {
	if !e.fromSaga || res.state != bus.OperationDone || res.finalized || res.reason != "" || e.retry.failures > 0 {
		return false
	}
	route := d.bus.RouteInfo(e.command.Type).Receiver
	if route == nil {
		return false
	}
	receive := route.Load()
	return receive != nil && (*receive)(ctx, stage.Result{
		Command: e.command.ID, ContentType: res.contentType, Data: res.value, Headers: e.command.Metadata.Headers,
	})
}
