// Package gochannel tests Daybook with Watermill's in-process channel, which can replace a broker in a program that
// runs as a single process. The channel stores nothing: the relay's next run publishes the messages that were in flight
// when the program ended.
//
// The crash test is weaker than with real brokers. Relays and consumers share the channel's process, so they are
// stopped by their contexts instead of by SIGKILL. A restart closes the channel and opens a new one.
package gochannel

import (
	"context"
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/eventstore"
)

// Open returns a channel for a relay and its subscribers in one process. Publish returns after every subscriber has
// acknowledged the message. This preserves the order, but the slowest subscriber limits the relay.
func Open() *gochannel.GoChannel {
	return gochannel.NewGoChannel(gochannel.Config{
		OutputChannelBuffer:            64,
		BlockPublishUntilSubscriberAck: true,
	}, nil)
}

// Classify classifies the channel's errors for outbox.Config. The only error is that the channel is closed, which is
// not the fault of any message.
func Classify(error) eventstore.FailureKind { return eventstore.Environment }

// errClosed is returned while no channel is open.
var errClosed = errors.New("gochannel: the channel is closed")

// Channel is an in-process channel that can be restarted. It is closed until the first call of Restart. It is safe for
// concurrent use.
type Channel struct {
	mu   sync.RWMutex
	open *gochannel.GoChannel
}

// Address returns "", because the channel has no address.
func (c *Channel) Address() string { return "" }

// Restart closes the channel, which drops the messages in flight, and opens a new one.
func (c *Channel) Restart() error {
	c.mu.Lock()
	old := c.open
	c.open = nil
	c.mu.Unlock()
	var err error
	if old != nil {
		err = old.Close()
	}
	c.mu.Lock()
	c.open = Open()
	c.mu.Unlock()
	return err
}

func (c *Channel) current() (*gochannel.GoChannel, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.open == nil {
		return nil, errClosed
	}
	return c.open, nil
}

// Publish implements a Watermill publisher.
func (c *Channel) Publish(topic string, messages ...*message.Message) error {
	open, err := c.current()
	if err != nil {
		return err
	}
	return open.Publish(topic, messages...)
}

// Subscribe implements a Watermill subscriber. A restart closes the returned channel, and the caller must subscribe
// again.
func (c *Channel) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	open, err := c.current()
	if err != nil {
		return nil, err
	}
	return open.Subscribe(ctx, topic)
}

// Close does nothing, because several relays and consumers share the channel.
func (c *Channel) Close() error { return nil }
