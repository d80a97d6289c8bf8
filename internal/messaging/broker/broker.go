// Package broker implements outbox.Broker on top of a driver: connecting on first use, timeouts and shutdown. It also
// maps topics to the names that brokers accept. It imports no broker client.
package broker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
)

const (
	// Timeout limits one call of Publish or Subscribe, including connecting and the creation of its topic.
	Timeout = 30 * time.Second
	// Silence is how long a server may leave a subscription without an answer before that is reported as a failure.
	Silence = 10 * time.Second
	// Retention is how long a topic that an adapter creates keeps messages. It equals the outbox's default.
	Retention = 7 * 24 * time.Hour
	// RedeliveryDelay is the pause before a message that was not acknowledged is delivered again.
	RedeliveryDelay = 100 * time.Millisecond
	// UUIDHeader carries the message ID, as in Watermill's own adapters.
	UUIDHeader = "_watermill_message_uuid"
)

// Driver is the connection to one kind of broker. It reconnects by itself and is safe for concurrent use. Its calls
// and Receivers return soon after their context ends, even if the server has stopped answering.
type Driver interface {
	// Publish returns when the broker has confirmed the messages.
	Publish(ctx context.Context, topic string, messages []*message.Message) error
	// Subscribe returns once later messages are certain to reach the Receiver.
	//
	// A Receiver that outlasts an outage reports its cause and its end through package brokerstatus.
	Subscribe(ctx context.Context, r Request) (Receiver, error)
	// Close is called once, after all other calls and all Receivers have returned.
	Close() error
}

// Request describes a subscription to a [Driver].
type Request struct {
	Topic string
	// Durable is the name under which the broker stores the subscriber's progress. If it is nil, the subscriber receives
	// only new messages.
	Durable *string
	// Ordered is set if the reader cannot restore the order of messages, as subscriptions and inboxes can.
	Ordered bool
	// Resumed is set if an earlier Receiver of the same reader has failed.
	Resumed bool
}

// Auditor is implemented by a Driver that can read the settings of a topic.
type Auditor interface {
	// Audit lists the settings under which the durable subscriber can lose messages. It changes nothing.
	Audit(ctx context.Context, topic, durable string) ([]Loss, error)
}

// Client implements outbox.Broker.
type Client struct {
	*subscriber
	kind     string
	classify eventstore.Classifier
	driver   Lazy[Driver]
	detached sync.Map // monitor to detachedConsumer

	// Lanes is set before first use by a driver that shares one connection among many concurrent publishes.
	Lanes int
	// Batch is set before first use by a driver that keeps the promise of [BatchPublisher].
	Batch int
	// HasGrants is set before first use by a driver that is a [GrantAuditor].
	HasGrants bool
}

// Dial returns a client that calls open on first use. open must return when its context ends, and the driver must
// outlive that context. kind prefixes the client's errors.
func Dial(kind string, classify eventstore.Classifier, open func(context.Context) (Driver, error)) *Client {
	c := &Client{kind: kind, classify: classify, driver: Lazy[Driver]{Open: open}}
	c.subscriber = &subscriber{client: c}
	return c
}

// Publish implements outbox.Broker.
func (c *Client) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	ctx, done := c.calls.start(publishContext(messages[0]))
	defer done()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	driver, err := c.connected(ctx)
	if err == nil {
		err = driver.Publish(ctx, topic, messages)
	}
	if err != nil {
		return fmt.Errorf("%s: publish on %q: %w", c.kind, topic, err)
	}
	return nil
}

func (c *Client) connected(ctx context.Context) (Driver, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	return c.driver.Get(ctx)
}

// Durable implements outbox.Broker.
func (c *Client) Durable(name string) message.Subscriber {
	return &subscriber{client: c, durable: &name}
}

// Classify implements outbox.Broker.
func (c *Client) Classify(err error) eventstore.FailureKind { return c.classify(err) }

// SmallMessageLanes returns how many small messages a relay publishes concurrently by default. Zero leaves that to the
// relay.
func (c *Client) SmallMessageLanes() int { return c.Lanes }

// MaxBatch implements [BatchPublisher].
func (c *Client) MaxBatch() int { return c.Batch }

// OpenGrants implements [GrantAuditor]. It connects only if the driver has grants.
func (c *Client) OpenGrants(ctx context.Context, topics []string) (found []finding.Finding, _ error) {
	if !c.HasGrants {
		return nil, nil
	}
	ctx, done := c.calls.start(ctx)
	defer done()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	driver, err := c.connected(ctx)
	if err == nil {
		found, err = driver.(GrantAuditor).OpenGrants(ctx, topics)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: read the grants: %w", c.kind, err)
	}
	return found, nil
}

// Close cancels all publishes and subscriptions, waits for them, and disconnects.
func (c *Client) Close() error {
	c.calls.close()
	return c.driver.Close()
}

// Size returns the bytes in the ID, payload and metadata of a message.
func Size(msg *message.Message) int {
	size := len(msg.UUID) + len(msg.Payload)
	for name, value := range msg.Metadata {
		size += len(name) + len(value)
	}
	return size
}
