package inbox

import (
	"context"

	"github.com/daybook-go/daybook/internal/ops/finding"
)

// Findings returns the broker's settings that can lose the inbox's messages, such as a size limit. Each result is a
// daybook.Finding. An App calls it at start-up and then hourly. It returns nothing unless the subscriber is an
// [outbox.Broker] or comes from its Durable method.
func (in *Inbox) Findings(ctx context.Context) ([]finding.Finding, error) {
	auditor, ok := in.subscriber.(interface {
		Audit(ctx context.Context, topic string) ([]finding.Finding, error)
	})
	if !ok {
		return nil, nil
	}
	return auditor.Audit(ctx, in.cfg.Topic)
}
