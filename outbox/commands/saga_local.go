package commands

import (
	"context"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// Staging returns the means for a saga manager to execute commands in its own transactions, or nil if the store does not
// allow that. It exists for package saga; see saga.Config.LocalBudget.
func (s *SagaSender) Staging() *staging.Executor {
	rows, ok := s.rows.(interface{ Staging() staging.Store })
	if !ok || rows.Staging() == nil {
		return nil
	}
	return &staging.Executor{
		Store: rows.Staging(),
		CanStage: func(commandType string) bool {
			info := s.bus.RouteInfo(commandType)
			return info.Pure && info.Limit == nil
		},
		Dispatch: func(ctx context.Context, c staging.Command) {
			// The saga learns the result from the command's stage. A dispatcher meets any error again, and reports it.
			_, _ = s.bus.Dispatch(ctx, bus.Command{
				ID: c.ID, Type: c.Type, Data: c.Data, ContentType: c.ContentType, Target: c.Target, Scope: sagaScope(c.Saga),
				ReplyTo: sagaReplies(c.Saga), Metadata: c.Metadata,
			})
		},
	}
}
