package inbox

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/internal/subscribe"
)

// delivery is a message that a broker has handed over. It is acknowledged when what it leads to is committed.
type delivery struct {
	msg *message.Message
	got outbox.Received
	err error // it cannot be read
}

// receiver subscribes while this process owns the inbox, and only then: one that stands by takes no messages away.
type receiver struct {
	out        chan delivery // without room: what is not asked for stays at the broker
	stop, wait func()
}

func (in *Inbox) receive() receiver {
	out := make(chan delivery)
	run := func(ctx context.Context) {
		subscribe.Run(ctx, in.subscriber, in.cfg.Topic, func(msg *message.Message) {
			got, err := outbox.Decode(msg)
			select {
			case out <- delivery{msg, got, err}:
			case <-ctx.Done():
				msg.Nack() // the broker gives it to the next owner
			}
		}, in.state.subscribed)
	}
	stop, wait := subscribe.Start(slices.Repeat([]func(context.Context){run}, in.cfg.Subscriptions)...)
	return receiver{out, stop, wait}
}
