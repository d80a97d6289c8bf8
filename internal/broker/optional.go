package broker

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/finding"
)

// Relays and inboxes accept any Watermill publisher or subscriber, so the following methods are optional.

// ClassifyingPublisher is a publisher that knows the meaning of its own errors.
type ClassifyingPublisher interface {
	Classify(error) eventstore.FailureKind
}

// ConcurrentPublisher is a publisher that chooses a relay's default number of lanes; see [Client.SmallMessageLanes].
type ConcurrentPublisher interface {
	SmallMessageLanes() int
}

// AuditedSubscriber is a subscriber that reports the settings under which it can lose the messages of a topic.
type AuditedSubscriber interface {
	Audit(ctx context.Context, topic string) ([]finding.Finding, error)
}

var (
	_ ClassifyingPublisher = (*Client)(nil)
	_ ConcurrentPublisher  = (*Client)(nil)
	_ AuditedSubscriber    = (*subscriber)(nil)
)
