package outbox

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

// ErrSubscriberClosed is returned by [Live] when the subscriber closes its channel. Subscribe again to continue.
var ErrSubscriberClosed = errors.New("outbox: the subscriber closed the subscription")

// Live calls handle for each message that is published on topic while Live runs, one message at a time. Use it to push
// updates to browsers or to invalidate caches. Each listener receives every message, unless the listeners share a queue
// at the broker.
//
// Live is lossy by design: it stores no checkpoint and never reads the store. Messages published before it starts or
// during a broker outage are not delivered later. Messages may also be duplicated or reordered. Use App.Subscribe if
// every message matters.
//
// A message is acknowledged when handle returns, even with an error. Live returns the first error of handle, or a
// [*HeaderError] for a message that it cannot decode, wrapped in both cases. It returns nil when ctx ends, and
// [ErrSubscriberClosed] when the subscriber is closed. Live does not close the subscriber.
func Live(ctx context.Context, subscriber message.Subscriber, topic string, handle func(context.Context, Received) error) error {
	if subscriber == nil || handle == nil {
		return errors.New("outbox: listen: subscriber or handle is nil: pass both")
	}
	ctx, cancel := context.WithCancel(ctx) // also ends the subscription
	defer cancel()
	messages, err := subscriber.Subscribe(ctx, topic)
	if err != nil {
		return fmt.Errorf("outbox: listen to topic %q: %w", topic, err)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case msg, open := <-messages:
			switch {
			case ctx.Err() != nil:
				return nil
			case !open:
				return fmt.Errorf("%w (topic %q)", ErrSubscriberClosed, topic)
			}
			if err := handleLive(ctx, msg, handle); err != nil {
				if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
					return nil // the handler was canceled
				}
				return fmt.Errorf("outbox: listen to topic %q: %w", topic, err)
			}
		}
	}
}

func handleLive(ctx context.Context, msg *message.Message, handle func(context.Context, Received) error) error {
	defer msg.Ack()
	r, err := Decode(msg)
	if err != nil || !r.Kind.IsMessage() {
		return err
	}
	return handle(ctx, r)
}
