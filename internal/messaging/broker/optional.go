package broker

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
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

// BatchPublisher is a publisher that sends the messages of a call in few requests. It promises that the broker stores
// them in order, and none after one that fails.
type BatchPublisher interface {
	// MaxBatch returns how many messages of one partition a relay may pass to Publish. Zero withdraws the promise.
	MaxBatch() int
}

// PartialError is an error of Publish after the broker has confirmed the first messages of the call.
type PartialError struct {
	Accepted int
	Err      error
}

func (e *PartialError) Error() string { return fmt.Sprintf("message %d: %v", e.Accepted+1, e.Err) }

func (e *PartialError) Unwrap() error { return e.Err }

// AuditedSubscriber is a subscriber that reports the settings under which it can lose the messages of a topic.
type AuditedSubscriber interface {
	Audit(ctx context.Context, topic string) ([]finding.Finding, error)
}

// GrantAuditor is a publisher that keeps messages in database tables, and reports those that outsiders can access.
// topics are those on which the caller is going to publish.
type GrantAuditor interface {
	OpenGrants(ctx context.Context, topics []string) ([]finding.Finding, error)
}

var (
	_ GrantAuditor         = (*Client)(nil)
	_ ClassifyingPublisher = (*Client)(nil)
	_ ConcurrentPublisher  = (*Client)(nil)
	_ BatchPublisher       = (*Client)(nil)
	_ AuditedSubscriber    = (*subscriber)(nil)
)
