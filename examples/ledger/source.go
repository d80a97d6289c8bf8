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

// source is where the read models learn of what was appended. Changing it between two runs loses and doubles nothing.
type source string

const (
	fromStream source = "stream" // as it is published
	fromLog    source = "log"    // as it is stored
)

func (s source) check() error {
	if s == fromStream || s == fromLog {
		return nil
	}
	return fmt.Errorf("--source %q is unknown: use stream or log", string(s))
}

// silence is how long the projections wait for the channel before they ask the store. The channel is within this process:
// it is silent when another one has the relay.
const silence = 250 * time.Millisecond

// broker is what messages go through. Publisher and subscriber may be anything that Watermill has: Kafka, NATS, AMQP.
type broker struct {
	message.Publisher
	message.Subscriber
}

// Close is both; the channel is one thing.
func (b broker) Close() error { return b.Publisher.Close() }

func newBroker() broker {
	channel := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 64, BlockPublishUntilSubscriberAck: true}, nil)
	return broker{channel, channel}
}

// begun gives the parts a moment to get to work, so that what is measured from then on is not how they start. It waits no
// longer for what another process does.
func (l *ledger) begun(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for ctx.Err() == nil && !inPlace(l.health(ctx), 0) {
		select {
		case <-look.C:
		case <-ctx.Done():
		}
	}
}

// published waits until everything that the token stands for was published, by whichever process.
func (l *ledger) published(ctx context.Context, token eventstore.Token) error {
	var want eventstore.Position
	for _, mark := range token.Marks() {
		if mark.Position.After(want) {
			want = mark.Position
		}
	}
	if want.IsZero() {
		return nil
	}
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		status, err := l.store.Status(ctx)
		if err != nil {
			return err
		}
		segments := slices.DeleteFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Kind != "relay" })
		switch {
		case len(segments) == 0: // not started yet
		case segments[0].State != "running":
			return fmt.Errorf("the relay is %s, so that nothing is published: %s", segments[0].State, segments[0].Reason)
		case !slices.ContainsFunc(segments, func(c postgres.ConsumerStatus) bool { return c.Applied.Before(want) }):
			return nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// health reports on the relay, each read model and the dispatcher, if this process runs them.
func (l *ledger) health(ctx context.Context) []eventstore.Health {
	var parts []eventstore.Health
	for _, h := range slices.Backward(l.app.Health(ctx).Parts) {
		switch h.Component {
		case "relay", "dispatcher":
			parts = append(parts, h)
		case "projections":
			parts = append(parts, h.Parts...)
		}
	}
	return parts
}
