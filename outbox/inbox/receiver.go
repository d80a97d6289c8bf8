package inbox

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/internal/subscribe"
)

// delivery is a message from the broker. It is acknowledged after its effects are committed.
type delivery struct {
	msg     *message.Message
	decoded outbox.Received
	err     error // the decoding error, if any
}

// receiver runs the subscriptions. It exists only while this process holds the lease, so a standby takes no messages.
type receiver struct {
	out        chan delivery // unbuffered, so that messages stay at the broker until the feed needs them
	stop, wait func()
}

func (in *Inbox) startReceiver() receiver {
	out := make(chan delivery)
	run := func(ctx context.Context) {
		subscribe.Run(ctx, in.subscriber, in.cfg.Topic, func(msg *message.Message) {
			got, err := outbox.Decode(msg)
			select {
			case out <- delivery{msg, got, err}:
			case <-ctx.Done():
				msg.Nack() // the broker redelivers it in the next lease term
			}
		}, in.state.subscriptionChanged)
	}
	stop, wait := subscribe.Start(slices.Repeat([]func(context.Context){run}, in.cfg.Subscriptions)...)
	return receiver{out, stop, wait}
}
