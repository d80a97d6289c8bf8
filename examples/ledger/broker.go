package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

// source selects where the projections get their events. Switching it between runs neither loses nor repeats an event.
type source string

const (
	fromStream source = "stream" // the published messages
	fromLog    source = "log"    // the event log
)

func (s source) check() error {
	if s == fromStream || s == fromLog {
		return nil
	}
	return fmt.Errorf("--source %q is unknown: use stream or log", string(s))
}

// silenceTimeout is how long the projections wait for a message before they read from the store. The channel is
// in-process, so it is silent while another process runs the relay.
const silenceTimeout = 250 * time.Millisecond

// broker carries messages from the relay to the projections. Any Watermill publisher and subscriber work, such as those
// for Kafka, NATS or AMQP.
type broker struct {
	message.Publisher
	message.Subscriber
}

// Close closes the publisher, which is the same Go channel as the subscriber.
func (b broker) Close() error { return b.Publisher.Close() }

func newBroker() broker {
	channel := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 64, BlockPublishUntilSubscriberAck: true}, nil)
	return broker{channel, channel}
}

// waitForRelay waits until the relay, in any process, has published the writes that token covers.
func (l *ledger) waitForRelay(ctx context.Context, token eventstore.Token) error {
	var want eventstore.Position
	for _, mark := range token.Marks() {
		if mark.Position.After(want) {
			want = mark.Position
		}
	}
	if want.IsZero() {
		return nil
	}
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		status, err := l.store.Status(ctx)
		if err != nil {
			return err
		}
		segments := slices.DeleteFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Kind != "relay" })
		switch {
		case len(segments) == 0: // not started yet
		case segments[0].State != "running":
			return fmt.Errorf("cannot publish: the relay is %s: %s", segments[0].State, segments[0].Reason)
		case !slices.ContainsFunc(segments, func(c postgres.ConsumerStatus) bool { return c.Applied.Before(want) }):
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
